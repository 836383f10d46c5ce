package dnsrecords

import (
	"context"
	"net/netip"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// SPFResult is the result that a receiver's SPF check gives for one source IP.
type SPFResult struct {
	Addr   netip.Addr
	Result msgauth.Result
	Reason string
}

// EvaluateSPF runs an SPF check of domain for each address.
func EvaluateSPF(ctx context.Context, dns host.DNS, domain mail.Domain, addrs []netip.Addr) []SPFResult {
	verifier := msgauth.New(dns, msgauth.Settings{}) // a new verifier avoids cached results for a just-changed record
	out := make([]SPFResult, len(addrs))
	for i, a := range addrs {
		s := verifier.CheckSPF(ctx, a, string(domain), mail.Address("postmaster@"+string(domain)))
		out[i] = SPFResult{Addr: a, Result: s.Result, Reason: s.Reason}
	}
	return out
}

// Unauthorized returns the addresses that did not pass, other than those with a temporary error. conclusive is
// false if there was such an error.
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
