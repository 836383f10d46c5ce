package msgauth

import (
	"context"
	"net/netip"
	"strings"

	"blitiri.com.ar/go/spf"

	"bsmtpd/mail"
)

// SPF is the result of checking whether a client may send mail for a domain (RFC 7208).
type SPF struct {
	Result Result
	// Domain is the checked domain: the sender's, or the HELO name for the null sender. Pass means that it
	// authorizes the client.
	Domain   mail.Domain
	FromHELO bool   // Domain is the HELO name
	Reason   string // explanation of the result
}

// CheckSPF checks whether client may send mail for sender. helo is the client's HELO or EHLO name.
func (v *Verifier) CheckSPF(ctx context.Context, client netip.Addr, helo string, sender mail.Address) SPF {
	ctx, cancel := context.WithTimeout(ctx, v.settings.Timeout)
	defer cancel()
	r := SPF{Result: None}
	if !client.IsValid() { // for example, in a dry run
		r.Reason = "client IP address unknown"
		return r
	}
	name := string(sender.Domain())
	if sender.IsNull() { // RFC 7208 section 2.4
		name, r.FromHELO = helo, true
		sender = mail.Address("postmaster@" + helo)
	}
	d, err := parseDomain(name)
	if err != nil || !strings.Contains(string(d), ".") { // RFC 7208 section 4.3
		r.Reason = "no valid domain to check"
		return r
	}
	r.Domain = d
	local := strings.ReplaceAll(sender.Local(), "@", ".") // package spf splits an address at its first @
	result, err := spf.CheckHostWithSender(client.Unmap().WithZone("").AsSlice(), helo, local+"@"+string(d),
		spf.WithContext(ctx), spf.WithResolver(spfResolver{v.dns}))
	r.Result = Result(result)
	if err != nil {
		r.Reason = err.Error()
	}
	return r
}
