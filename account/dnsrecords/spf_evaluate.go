package dnsrecords

import (
	"context"
	"net/netip"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// SPFResult is what a receiver makes of mail from one address.
type SPFResult struct {
	Addr   netip.Addr
	Result msgauth.Result
	Reason string
}

// EvaluateSPF says what receivers make of mail of a domain from some addresses.
func EvaluateSPF(ctx context.Context, dns host.DNS, domain mail.Domain, addrs []netip.Addr) []SPFResult {
	verifier := msgauth.New(dns, msgauth.Settings{}) // each asks anew: somebody may just have changed his record
	out := make([]SPFResult, len(addrs))
	for i, a := range addrs {
		s := verifier.CheckSPF(ctx, a, string(domain), mail.Address("postmaster@"+string(domain)))
		out[i] = SPFResult{Addr: a, Result: s.Result, Reason: s.Reason}
	}
	return out
}

// Unauthorized are the addresses that may not send. sure: DNS has answered for all.
func Unauthorized(results []SPFResult) (missing []netip.Addr, conclusive bool) {
	conclusive = true
	for _, v := range results {
		switch v.Result {
		case msgauth.Pass:
		case msgauth.TempError:
			conclusive = false
		default:
			missing = append(missing, v.Addr)
		}
	}
	return missing, conclusive
}
