package migrate

import (
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// layout turns forwards to logins (LOGIN@provider) into the addresses, aliases and sender addresses of user mailboxes,
// without changing where mail goes. Both a migration and a conversion start with such forwards.
type layout struct {
	server   *Server
	accounts map[mail.Login]*Account
	domains  []*Domain

	// mayAlias reports whether the server's state allows an address to become an alias of a mailbox.
	mayAlias func(address string, login mail.Login) bool

	forwards map[string]*Forward   // by From, including those in other domains that matter
	holders  map[string]mail.Login // by the entries of Account.Addresses
}

// simplify rewrites the domains' forwards, removes the unnecessary ones, and completes the accounts.
func (l *layout) simplify() {
	l.holders = map[string]mail.Login{}
	for _, login := range slices.Sorted(maps.Keys(l.accounts)) {
		for _, address := range l.accounts[login].Addresses {
			l.holders[address] = login
		}
	}
	l.each(l.keepOwnCopy)
	for changed := true; changed; { // an alias may lead to another
		changed = false
		l.each(func(d *Domain, f *Forward) { changed = l.makeAlias(d, f) || changed })
	}
	rewritten := map[*Forward][2][]string{} // byAddress must see the other forwards unchanged
	l.each(func(_ *Domain, f *Forward) { rewritten[f] = [2][]string{l.byAddress(f.To), l.byAddress(f.Own)} })
	for f, lists := range rewritten {
		f.To, f.Own = lists[0], lists[1]
	}
	l.each(l.allowMembers)
	for _, d := range l.domains {
		d.Forwards = slices.DeleteFunc(d.Forwards, func(f Forward) bool { return len(f.To) == 0 })
	}
}

// each calls fn for the domains' remaining forwards.
func (l *layout) each(fn func(*Domain, *Forward)) {
	for _, d := range l.domains {
		for i := range d.Forwards {
			if f := &d.Forwards[i]; len(f.To) > 0 {
				fn(d, f)
			}
		}
	}
}

// isForwarded reports whether an address still has a forward of its own.
func (l *layout) isForwarded(address string) bool {
	return l.forwards[address] != nil && len(l.forwards[address].To) > 0
}

// keepOwnCopy replaces the destination that names the forwarded address's own user mailbox with Keep.
func (l *layout) keepOwnCopy(_ *Domain, f *Forward) {
	login := l.holders[f.From]
	isOwn := func(to string) bool { return l.server.loginAt(to) == login }
	if login != "" && l.accounts[login].Owner != "" && slices.ContainsFunc(f.To, isOwn) {
		f.To, f.Own, f.Keep = slices.DeleteFunc(slices.Clone(f.To), isOwn), slices.DeleteFunc(slices.Clone(f.Own), isOwn), true
	}
}

// mailboxAt returns the login of the user mailbox in d's account that a destination names, or "" if there is none.
func (l *layout) mailboxAt(d *Domain, to string) mail.Login {
	for _, login := range []mail.Login{l.server.loginAt(to), l.holders[strings.ToLower(to)]} {
		if a := l.accounts[login]; a != nil && a.Owner != "" && a.Owner == d.Login {
			return login
		}
	}
	return ""
}

// isPersonal reports whether an address is that of a user, who has a mailbox or an account named after it.
func (l *layout) isPersonal(address string) bool {
	login := directory.DefaultLogin(address)
	return l.holders[address] != "" || l.accounts[login] != nil || l.server.has(login)
}

// makeAlias replaces a forward to a single user mailbox of the same account with an alias, and reports whether it did.
func (l *layout) makeAlias(d *Domain, f *Forward) bool {
	login := l.mailboxAt(d, f.To[0])
	if len(f.To) > 1 || f.Keep || login == "" || l.isForwarded(strings.ToLower(f.To[0])) {
		return false
	}
	if a := l.accounts[login]; l.holders[f.From] != login {
		if !isMailAddress(f.From) || l.isPersonal(f.From) || len(a.Addresses) == directory.MaxMailAddresses || !l.mayAlias(f.From, login) {
			return false
		}
		a.Addresses, l.holders[f.From] = append(a.Addresses, f.From), login
	}
	f.To = nil
	return true
}

// byAddress returns a list of destinations with each mailbox's address in place of its login. A mailbox is still named
// by its login if its address is forwarded to anyone who is not on the list.
func (l *layout) byAddress(destinations []string) (out []string) {
	for _, to := range destinations {
		if a := l.accounts[l.server.loginAt(to)]; a != nil && len(a.Addresses) > 0 {
			if f := l.forwards[a.Addresses[0]]; !l.isForwarded(a.Addresses[0]) || f.Keep && len(without(f.To, destinations)) == 0 {
				to = a.Addresses[0]
			}
		}
		if !slices.Contains(out, to) {
			out = append(out, to)
		}
	}
	return out
}

// allowMembers lets the users who receive a shared address's mail send as that address.
func (l *layout) allowMembers(d *Domain, f *Forward) {
	if f.Keep || !isMailAddress(f.From) || l.isPersonal(f.From) {
		return
	}
	members := l.members(d, f, map[*Forward]bool{})
	isNamesake := func(login mail.Login) bool { // as for a Unix user's address in another local domain
		return mail.Address(l.accounts[login].Addresses[0]).Local() == mail.Address(f.From).Local()
	}
	if i := slices.IndexFunc(members, isNamesake); i >= 0 {
		members = members[i : i+1]
	}
	for _, login := range members {
		if a := l.accounts[login]; len(a.SendAs) < directory.MaxSendAs && !slices.Contains(a.SendAs, f.From) {
			a.SendAs = append(a.SendAs, f.From)
		}
	}
}

// members returns the user mailboxes in d's account that f leads to, directly or through other shared addresses.
func (l *layout) members(d *Domain, f *Forward, seen map[*Forward]bool) (logins []mail.Login) {
	seen[f] = true
	for _, to := range f.To {
		if login := l.mailboxAt(d, to); login != "" {
			logins = append(logins, login)
		} else if next := l.forwards[strings.ToLower(to)]; next != nil && !seen[next] && !l.isPersonal(next.From) {
			logins = append(logins, l.members(d, next, seen)...)
		}
	}
	return logins
}

// isMailAddress reports whether a user mailbox can have an address.
func isMailAddress(address string) bool {
	parsed, err := directory.ParseMailAddress(address)
	return err == nil && string(parsed) == address
}

// planLayout gives the users their mailboxes, and keeps the login addresses that forwards still need.
func (p *planner) planLayout() {
	for _, m := range p.Mailboxes {
		p.placeMailbox(m)
	}
	l := layout{server: p.server, accounts: p.Accounts, domains: p.Domains, forwards: p.forwardsByAddress()}
	l.mayAlias = func(address string, login mail.Login) bool { // otherwise, Compare lists the operator's change
		_, isForwarded := p.server.forwards[address]
		holder := p.server.holders[address]
		return holder == login || holder == "" && !isForwarded && !p.server.removed["forward/"+address] && p.domainOf(address).AddressRoutes[address] == nil
	}
	l.simplify()
	l.each(func(d *Domain, f *Forward) {
		f.To = slices.DeleteFunc(f.To, func(to string) bool { return !p.needLoginAddress(d, f, to) })
		f.Own = slices.DeleteFunc(f.Own, func(to string) bool { return !p.needLoginAddress(d, f, to) })
	})
	for _, d := range p.Domains {
		d.Forwards = slices.DeleteFunc(d.Forwards, func(f Forward) bool { return len(f.To) == 0 })
	}
}

// placeMailbox makes a user's mailbox a user mailbox of the domain's account. The user keeps an account if they already
// have one, own the domain, or have no address in a customer's domain.
func (p *planner) placeMailbox(m *Mailbox) {
	address, a := m.Address, p.Accounts[m.Login]
	if !strings.Contains(address, "@") && p.unixDomain != nil {
		address += "@" + p.unixDomain.Name
	}
	_, name, _ := postfix.SplitAddress(address)
	d := p.domains[name]
	_, isAccount := p.server.accounts[m.Login]
	old, isMailbox := p.server.mailboxes[m.Login]
	switch {
	case d == nil || d.Login == "" || mail.Address(m.Login+"@"+mail.Login(name)).IsOffice():
		a.LoginAddress = true
	case !isMailAddress(address):
	case m.Login == d.Login && !p.server.hasLoginAddress(m.Login):
		a.Addresses = []string{address}
	case isAccount && m.Login == directory.DefaultLogin(address) && m.Login != d.Login:
		p.cfg.Notef(d.Source, "users of %s have accounts of their own, which are kept; to turn them into mailboxes, run: bsmtpd mailbox convert %[1]s", d.Name)
	case !isAccount && m.Login != d.Login && (!isMailbox || old.Account == d.Login):
		a.Owner, a.Addresses = d.Login, []string{address}
	}
}

// needLoginAddress keeps the login address, if any, that a destination of f names. It returns false if the provider
// has no domain, and then leaves the mail with d's account.
func (p *planner) needLoginAddress(d *Domain, f *Forward, to string) bool {
	login := p.server.loginAt(to)
	if p.Accounts[login] == nil {
		return true
	}
	if len(p.server.ProviderDomains) > 0 {
		p.Accounts[login].LoginAddress = true
		return true
	}
	p.cfg.Problemf(f.Source, "alias:"+f.From, "%s is not forwarded to %s, which has no address until you set node.provider_domains; %s", f.From, login, d.fate())
	if f.Keep = true; d.Kind == directory.KindMailbox {
		d.Kind = directory.KindCatchAll
	}
	return false
}
