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

// checkDestinations reports the forwards to addresses that do not exist.
func (p *planner) checkDestinations() {
	forwards := p.forwardsByAddress()
	for _, d := range p.Domains {
		for _, f := range d.Forwards {
			for _, to := range f.To {
				if target := p.domainOf(to); to[0] != '@' && target != nil && target.Login != "" && !p.accepts(target, to, forwards) && !p.server.knows(to) {
					p.cfg.Problemf(f.Source, "alias:"+f.From,
						"the destination %s of %s does not exist; Postfix bounces that copy, but bsmtpd skips it", to, f.From)
				}
			}
		}
	}
}

// checkGroupSizes reports the forwards that the server will refuse as too large.
func (p *planner) checkGroupSizes() {
	forwards := p.forwardsByAddress()
	for _, d := range p.Domains {
		for i := range d.Forwards {
			f := &d.Forwards[i]
			check := func(n, limit int, what string) {
				if n > limit && !f.isTooLarge {
					f.isTooLarge = true
					p.cfg.Problemf(f.Source, "alias:"+f.From, "%s has more than %d %s, so the server will refuse it; "+
						"use a mailing list server for it", f.From, limit, what)
				}
			}
			members := p.groupMembers(d.Login, f.From, f, forwards, map[string]bool{f.From: true})
			outside := p.countOutside(d.Login, members)
			check(len(members)-outside, relay.MaxGroupMembers, "members")
			check(outside, relay.MaxOutsideMembers, "members outside its account")
			check(p.countOutside(d.Login, f.To), relay.MaxForwardTargets, "destinations outside its account")
		}
	}
}

// groupMembers returns the members that an account's address reaches through its forward f and nested groups, except for
// those in seen.
func (p *planner) groupMembers(login mail.Login, address string, f *Forward, forwards map[string]*Forward, seen map[string]bool) []string {
	var members []string
	if f.Keep {
		members = append(members, address)
	}
	for _, to := range f.To {
		if strings.HasPrefix(to, "@") {
			to = mail.Address(address).Local() + to
		}
		if seen[to] {
			continue
		}
		seen[to] = true
		local, _, _ := postfix.SplitAddress(to)
		d := p.domainOf(to)
		if nested := p.forwardOf(to, forwards); nested != nil && d != nil && d.Login == login && d.users[local] == nil {
			members = append(members, p.groupMembers(login, to, nested, forwards, seen)...)
		} else {
			members = append(members, to)
		}
	}
	return members
}

func (p *planner) countOutside(login mail.Login, addresses []string) (n int) {
	for _, address := range addresses {
		if p.accountOf(address) != login {
			n++
		}
	}
	return n
}

// accountOf returns the account to which an address belongs, or "" for a remote address.
func (p *planner) accountOf(address string) mail.Login {
	if login := p.server.loginAt(address); login != "" {
		if a := p.Accounts[login]; a != nil && a.Owner != "" {
			return a.Owner
		}
		return login
	}
	if d := p.domainOf(address); d != nil {
		return d.Login
	}
	_, domain, _ := postfix.SplitAddress(address)
	return p.server.domains[domain].Login
}
