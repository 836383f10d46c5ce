package resolver

import (
	"context"
	"fmt"

	"bsmtpd/host"
	"bsmtpd/mail/tlspolicy"
)

// byKeys looks for the keys of a server (RFC 7672 section 2.2). They are only asked for where DNSSEC
// vouches for the server and its address: anything else proves nothing, and many name servers of
// unsigned domains fail at the question. One that fails here may be an attacker's, so the server
// gets no mail now.
func (b *Book) byKeys(ctx context.Context, s tlspolicy.Server) (w tlspolicy.Way, found bool, err error) {
	dns, able := b.deps.Host.DNS.(host.DNSKeys)
	if !able || !s.Signed {
		return w, false, nil
	}
	broken := func(what string, err error) error {
		return &tlspolicy.Fault{Result: tlspolicy.BrokenDNSSEC, Text: fmt.Sprintf("cannot look up %s to validate the server's identity: %v", what, host.Plain(err))}
	}
	alias, first, err := dns.Alias(ctx, s.Host)
	if err != nil {
		return w, false, broken("the CNAME records of "+s.Host, err)
	}
	// "the TLSA base domain": the end of a chain that is signed as a whole, or else the name itself,
	// if that is signed (section 2.2.2).
	var bases []string
	if s.Addressed {
		bases = append(bases, alias)
	}
	if alias != s.Host && (s.Addressed || first) {
		bases = append(bases, s.Host)
	}
	for _, base := range bases {
		keys, signed, err := dns.TLSA(ctx, fmt.Sprintf("_%d._tcp.%s", s.Port, base))
		switch {
		case host.IsNotFound(err), err == nil && !signed:
			continue
		case err != nil:
			return w, false, broken("the TLSA records of "+base, err)
		}
		names := []string{s.Host, s.Domain}
		if real, _, err := dns.Alias(ctx, s.Domain); err == nil {
			names = append(names, real)
		}
		return tlspolicy.ByTLSA(base, keys, names), true, nil
	}
	return w, false, nil
}
