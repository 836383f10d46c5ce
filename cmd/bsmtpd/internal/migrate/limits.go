package migrate

import (
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// checkForwardCounts reports the accounts that need more forwards than relay.max_forwards can allow. It returns the
// highest number that an account needs.
func (p *planner) checkForwardCounts() (highest int) {
	counts := map[mail.Login]int{}
	for _, d := range p.Domains {
		if d.Login == "" || len(d.Forwards) == 0 {
			continue
		}
		counts[d.Login] += len(d.Forwards)
		if highest = max(highest, counts[d.Login]); counts[d.Login] > relay.MaxForwards {
			p.cfg.Problemf(d.Source, "account %s needs %d forwards with %s, but the limit is %d; for the remaining addresses, %s", d.Login, counts[d.Login], d.Name, relay.MaxForwards, d.fate())
		}
	}
	return highest
}

// checkExpansions reports the forwards that lead through other forwards to more recipients than the server expands.
// The server accepts such a forward, but skips the remaining recipients.
func (p *planner) checkExpansions() {
	forwards := p.forwardsByAddress()
	for _, d := range p.Domains {
		for _, f := range d.Forwards {
			seen := map[string]bool{}
			if p.countRecipients(f.From, forwards, seen) > relay.MaxExpansionTargets || len(seen) > relay.MaxExpansionSteps {
				p.cfg.Problemf(f.Source, "%s has more than %d recipients, and the rest would not get its mail; use a mailing list server for it", f.From, relay.MaxExpansionTargets)
			}
		}
	}
}

// countRecipients returns the number of final recipients of an address that are not in seen. It stops counting once
// seen exceeds the server's limit.
func (p *planner) countRecipients(address string, forwards map[string]*Forward, seen map[string]bool) (n int) {
	if seen[address] || len(seen) > relay.MaxExpansionSteps {
		return 0
	}
	seen[address] = true
	f := p.forwardOf(address, forwards)
	if f == nil {
		return 1
	}
	if f.Keep {
		n++
	}
	local, _, _ := postfix.SplitAddress(address)
	for _, to := range f.To {
		if strings.HasPrefix(to, "@") {
			to = local + to
		}
		n += p.countRecipients(to, forwards, seen)
	}
	return n
}
