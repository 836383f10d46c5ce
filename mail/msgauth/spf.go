package msgauth

import (
	"context"
	"net/netip"
	"strings"

	"blitiri.com.ar/go/spf"

	"bsmtpd/mail"
)

// SPF is whether a client may send for a domain (RFC 7208).
type SPF struct {
	Result Result
	// Domain is the one that was asked: the sender's, or what the client calls itself where
	// there is no sender. With Pass it stands behind this client.
	Domain   mail.Domain
	FromHELO bool   // Domain is from the greeting
	Reason   string // why it is so
}

// CheckSPF asks whether client may send for sender. helo is what the client calls itself.
func (v *Verifier) CheckSPF(ctx context.Context, client netip.Addr, helo string, sender mail.Address) SPF {
	ctx, cancel := context.WithTimeout(ctx, v.settings.Timeout)
	defer cancel()
	r := SPF{Result: None}
	if !client.IsValid() { // as in a trial
		r.Reason = "client IP address unknown"
		return r
	}
	name := string(sender.Domain())
	if sender.IsNull() { // RFC 7208 section 2.4
		name, r.FromHELO = helo, true
		sender = mail.Address("postmaster@" + helo)
	}
	d, err := parseDomain(name)
	if err != nil || !strings.Contains(string(d), ".") { // section 4.3
		r.Reason = "no valid domain to check"
		return r
	}
	r.Domain = d
	local := strings.ReplaceAll(sender.Local(), "@", ".") // the library parts an address at its first @
	result, err := spf.CheckHostWithSender(client.Unmap().WithZone("").AsSlice(), helo, local+"@"+string(d),
		spf.WithContext(ctx), spf.WithResolver(spfResolver{v.dns}))
	r.Result = Result(result)
	if err != nil {
		r.Reason = err.Error()
	}
	return r
}
