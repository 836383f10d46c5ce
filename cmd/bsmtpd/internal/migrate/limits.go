package migrate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// checkAccountLimits reports the accounts that need more domains or mailboxes than the server allows.
func (p *planner) checkAccountLimits() {
	domains, mailboxes := map[mail.Login]int{}, map[mail.Login]int{}
	for _, d := range p.Domains {
		domains[d.Login]++
	}
	for _, a := range p.Accounts {
		mailboxes[a.Owner]++
	}
	for _, login := range slices.Sorted(maps.Keys(p.Accounts)) {
		if domains[login] > directory.MaxDomains || mailboxes[login] > directory.MaxMailboxes {
			p.cfg.Problemf(p.Accounts[login].Source, "account:"+string(login), "account %s needs %d domains and %d mailboxes, but the limits are %d and %d, so mail for the rest is rejected",
				login, domains[login], mailboxes[login], directory.MaxDomains, directory.MaxMailboxes)
		}
	}
}

// checkForwardCounts reports the accounts that need more forwards than relay.max_forwards allows, or can allow if the
// setting is unknown. It returns the highest number that an account needs.
func (p *planner) checkForwardCounts() (highest int) {
	counts, limit := map[mail.Login]int{}, cmp.Or(p.server.maxForwards, relay.MaxForwards)
	for _, d := range p.Domains {
		if d.Login == "" || len(d.Forwards) == 0 {
			continue
		}
		counts[d.Login] += len(d.Forwards)
		if highest = max(highest, counts[d.Login]); counts[d.Login] > limit {
			p.cfg.Problemf(d.Source, "account:"+string(d.Login), "account %s needs %d forwards with %s, but the limit (relay.max_forwards) is %d; for the remaining addresses, %s", d.Login, counts[d.Login], d.Name, limit, d.fate())
		}
	}
	return highest
}

// checkExpansions reports the forwards that lead through other forwards to more recipients than the server expands,
// which it would skip, and those to addresses that do not exist.
func (p *planner) checkExpansions() {
	forwards := p.forwardsByAddress()
	for _, d := range p.Domains {
		for _, f := range d.Forwards {
			for _, to := range f.To {
				if target := p.domainOf(to); to[0] != '@' && target != nil && target.Login != "" && !p.accepts(target, to, forwards) && !p.server.knows(to) {
					p.cfg.Problemf(f.Source, "alias:"+f.From, "the destination %s of %s does not exist; Postfix bounces that copy, but in bsmtpd %s", to, f.From, d.fate())
				}
			}
			seen := map[string]bool{}
			if p.countRecipients(f.From, forwards, seen) > relay.MaxExpansionTargets || len(seen) > relay.MaxExpansionSteps {
				p.cfg.Problemf(f.Source, "alias:"+f.From, "%s has more than %d recipients, and the rest would not get its mail; use a mailing list server for it", f.From, relay.MaxExpansionTargets)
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
