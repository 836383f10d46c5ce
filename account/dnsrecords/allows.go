package dnsrecords

import (
	"context"
	"net/netip"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// Verdict is what a receiver makes of mail from one address.
type Verdict struct {
	Addr   netip.Addr
	Result msgauth.Result
	Words  string
}

// Allows says what receivers make of mail of a domain from some addresses.
func Allows(ctx context.Context, dns host.DNS, domain mail.Domain, addrs []netip.Addr) []Verdict {
	asker := msgauth.New(dns, msgauth.Settings{}) // each asks anew: somebody may just have changed his record
	out := make([]Verdict, len(addrs))
	for i, a := range addrs {
		s := asker.CheckSPF(ctx, a, string(domain), mail.Address("postmaster@"+string(domain)))
		out[i] = Verdict{Addr: a, Result: s.Result, Words: s.Reason}
	}
	return out
}

// Missing are the addresses that may not send. sure: DNS has answered for all.
func Missing(all []Verdict) (missing []netip.Addr, sure bool) {
	sure = true
	for _, v := range all {
		switch v.Result {
		case msgauth.Pass:
		case msgauth.TempError:
			sure = false
		default:
			missing = append(missing, v.Addr)
		}
	}
	return missing, sure
}
