package resolver

import (
	"context"
	"fmt"
	"net/netip"

	"bsmtpd/host"
	"bsmtpd/mail/tlspolicy"
)

// resolveDANE looks up a server's TLSA records (RFC 7672 section 2.2). It queries them only if the MX and address
// records are DNSSEC-validated: otherwise they prove nothing, and many name servers of unsigned zones fail such
// queries. A failed lookup may be an attack, so it returns an error and the server is not used in this attempt.
func (r *Resolver) resolveDANE(ctx context.Context, s tlspolicy.MXHost) (policy tlspolicy.HostPolicy, found bool, err error) {
	dns, ok := r.deps.Host.DNS.(host.DANEResolver)
	if !ok || !s.MXSigned {
		return policy, false, nil
	}
	if _, err := netip.ParseAddr(s.Host); err == nil { // an IP address has no TLSA records
		return policy, false, nil
	}
	lookupError := func(record string, err error) error {
		return &tlspolicy.Failure{Result: tlspolicy.DNSSECInvalid, Text: fmt.Sprintf("cannot look up %s to validate the server's identity: %v", record, host.SimplifyError(err))}
	}
	cname, firstSigned, err := dns.CNAME(ctx, s.Host)
	if err != nil {
		return policy, false, lookupError("the CNAME records of "+s.Host, err)
	}
	// The TLSA base domain is the end of a fully signed CNAME chain, or else the original name if that is signed
	// (RFC 7672 section 2.2.2).
	var bases []string
	if s.AddrSigned {
		bases = append(bases, cname)
	}
	if cname != s.Host && (s.AddrSigned || firstSigned) {
		bases = append(bases, s.Host)
	}
	for _, base := range bases {
		records, signed, err := dns.TLSA(ctx, fmt.Sprintf("_%d._tcp.%s", s.Port, base))
		switch {
		case host.IsNotFound(err), err == nil && !signed:
			continue
		case err != nil:
			return policy, false, lookupError("the TLSA records of "+base, err)
		}
		names := []string{s.Host, s.Domain}
		// The certificate may also name the domain's CNAME target (RFC 7672 section 3.2.2). Signed MX records prove
		// that target. If the domain is its own mail server, only signed addresses do.
		if s.Host != s.Domain || s.AddrSigned {
			if canonical, _, err := dns.CNAME(ctx, s.Domain); err == nil {
				names = append(names, canonical)
			}
		}
		return tlspolicy.FromTLSA(base, records, names), true, nil
	}
	return policy, false, nil
}
