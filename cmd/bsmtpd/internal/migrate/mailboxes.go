package migrate

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// Mailbox is a user's mailbox on the old server.
type Mailbox struct {
	Login   mail.Login `json:"account"`
	Address string     `json:"address"`        // "@domain" for a catch-all mailbox, or the name of a Unix user
	Path    string     `json:"path,omitempty"` // empty if it was not found on this host
	Bytes   int64      `json:"bytes,omitempty"`

	source     postfix.Position
	configured string // the path according to Postfix; may be empty
}

// findUnixDomain chooses the domain of the Unix users' mailboxes from mydestination, preferring myorigin. There is
// none if they are users of one of the provider's domains.
func (p *planner) findUnixDomain() {
	for _, d := range p.Domains {
		switch {
		case !d.hasUnixUsers():
		case slices.Contains(p.server.ProviderDomains, mail.Domain(d.Name)):
			p.unixDomain = nil
			return
		case p.unixDomain == nil || d.Name == p.origin:
			p.unixDomain = d
		}
	}
}

// chosenOwner returns the account that a domain has on the server or in the account table, or "".
func (p *planner) chosenOwner(d *Domain) mail.Login {
	return cmp.Or(p.server.domains[d.Name].Login, p.opts.Accounts[d.Name].Login)
}

// planOwner chooses the account that owns a domain, and a login for each of its users. Users never share a mailbox
// unless they did before. A domain's only user owns it, so that the account's own mailbox is read. receiver is the
// account that gets all mail of an alias domain, or "".
func (p *planner) planOwner(d *Domain, receiver mail.Login) {
	users := p.findUsers(d)
	if slices.Contains(p.server.ProviderDomains, mail.Domain(d.Name)) {
		p.planProviderUsers(d, users)
		return
	}
	existing := p.server.domains[d.Name]
	switch {
	case p.chosenOwner(d) != "":
		d.Login = p.chosenOwner(d)
	case receiver != "":
		d.Login = receiver
		p.cfg.Notef(d.Source, "the alias domain %s joins account %s, whose migrated users may send from it "+
			"(later mailboxes need --send-as); if it is another customer's, give it an account with --accounts", d.Name, receiver)
	case p.unixDomain != nil && p.isUnixDomain(d.Name): // these domains have the same users
		d.Login = cmp.Or(p.chosenOwner(p.unixDomain), directory.DefaultLogin(p.unixDomain.Name))
	case len(users) == 1 && len(d.AddressRoutes) == 0 && d.users[""] == nil && p.unknownRecipients(d) == "" &&
		p.deliversToItself(d, mail.Address(users[0].Address).Local(), p.virtual.Lookup("@"+d.Name)):
		d.Login = directory.DefaultLogin(users[0].Address)
		if _, exists := p.server.accounts[d.Login]; exists {
			p.cfg.Problemf(d.Source, "account:"+string(d.Login), "account %s already exists, and %s would share its mailbox; "+
				"choose that account or another for %s with --accounts", d.Login, users[0].Address, d.Name)
		}
	default:
		d.Login = directory.DefaultLogin(d.Name)
	}
	p.account(d.Login, d.Source)
	for _, m := range users {
		local, _, _ := postfix.SplitAddress(m.Address)
		if m.Login = directory.DefaultLogin(m.Address); m == d.users[""] || slices.Contains(existing.Addresses, local) && p.server.holders[m.Address] == "" {
			m.Login = d.Login
		} else if old := p.server.mailboxes[p.server.holders[m.Address]]; string(old.Address) == m.Address { // added by hand
			m.Login = old.Login
		}
		p.addMailbox(m)
	}
	if d.users[""] != nil {
		d.Kind = directory.KindCatchAll
	}
}

// pathOf returns the mailbox path of an entry of virtual_mailbox_maps, or "" if Postfix does not deliver to it.
func (p *planner) pathOf(e *postfix.Entry) string {
	_, name, _ := postfix.SplitAddress(e.Key)
	if d := p.domains[name]; d == nil || d.class != classMailbox || !d.usesPaths || e.Value == "" || d.AddressRoutes[e.Key] != nil {
		return ""
	}
	return path.Clean(e.Value)
}

// findPrimaries chooses one of the addresses that share a mailbox path: the first that is not a catch-all.
func (p *planner) findPrimaries() {
	p.primaries = map[string]*postfix.Entry{}
	for e := range p.mailboxMaps.All() {
		name := p.pathOf(e)
		if _, err := relay.ParseAddressOrDomain(e.Key); err != nil || name == "" {
			continue
		}
		if first := p.primaries[name]; first == nil || first.Key[0] == '@' && e.Key[0] != '@' {
			p.primaries[name] = e
		}
	}
}

// shareMailboxes gives each address the mailbox of its primary address, which may be in another domain.
func (p *planner) shareMailboxes() {
	for e := range p.mailboxMaps.All() {
		primary := p.primaries[p.pathOf(e)]
		if primary == nil || primary == e {
			continue
		}
		local, domain, _ := postfix.SplitAddress(e.Key)
		primaryLocal, primaryDomain, _ := postfix.SplitAddress(primary.Key)
		if p.domains[domain].Kind == directory.KindPush {
			p.cfg.Problemf(e.Position, "mailbox:"+e.Key, "%s shares the mailbox of %s; unless the server at its route knows both addresses, add a forward", e.Key, primary.Key)
			continue
		}
		if m := p.domains[primaryDomain].users[primaryLocal]; m != nil {
			p.domains[domain].users[local] = m
		}
	}
}

// findUsers fills d.users and returns the domain's mailboxes. It leaves out addresses that share another's mailbox
// or have a route.
func (p *planner) findUsers(d *Domain) []*Mailbox {
	if d.Kind == directory.KindPush || d.class == classAlias {
		return nil
	}
	var users []*Mailbox
	for _, e := range p.recipientMaps(d).byDomain[d.Name] {
		local, _, _ := postfix.SplitAddress(e.Key)
		if _, err := mail.ParseAddress(e.Key); err != nil && local != "" {
			p.cfg.Problemf(e.Position, "mailbox:"+e.Key, "%v", err)
			continue
		}
		if primary := p.primaries[p.pathOf(e)]; primary != nil && primary != e || d.AddressRoutes[e.Key] != nil {
			continue
		}
		m := &Mailbox{Address: e.Key, source: e.Position}
		if base := p.cfg.Value("virtual_mailbox_base"); base != "" && (p.pathOf(e) != "" || strings.Contains(e.Value, "/")) {
			m.configured = path.Join(base, e.Value)
		}
		d.users[local], users = m, append(users, m)
	}
	return users
}

// planProviderUsers plans the users of one of the provider's domains, where each local part is a login.
func (p *planner) planProviderUsers(d *Domain, users []*Mailbox) {
	for _, m := range users {
		local, _, _ := postfix.SplitAddress(m.Address)
		if m.Login = p.providerLogin(d, local, m.source); m.Login == "" {
			delete(d.users, local)
			continue
		}
		p.addMailbox(m)
	}
}

// providerLogin plans the account for an address in one of the provider's domains. It returns "" if there can be none.
func (p *planner) providerLogin(d *Domain, local string, at postfix.Position) mail.Login {
	login, err := mail.ParseLogin(local)
	if err != nil {
		p.cfg.Problemf(at, "mailbox:"+local+"@"+d.Name, "%s@%s is not translated, because every address in node.provider_domains must be a login; remove %[2]s from that setting", local, d.Name)
		return ""
	}
	p.account(login, at).LoginAddress = true
	p.noteExisting(login, local+"@"+d.Name, at)
	return login
}

// noteExisting reports a login that the plan did not choose, because it could be that of an unrelated customer.
func (p *planner) noteExisting(login mail.Login, name string, at postfix.Position) {
	if _, exists := p.server.accounts[login]; exists {
		p.cfg.Notef(at, "account %s already exists, and is used for %s", login, name)
	}
}

func (p *planner) addMailbox(m *Mailbox) {
	a := p.account(m.Login, m.source)
	if a.mailbox != nil {
		p.cfg.Problemf(m.source, "mailbox:"+m.Address, "%s and %s both go to the mailbox of account %s", a.mailbox.Address, m.Address, m.Login)
	}
	a.mailbox, p.Mailboxes = m, append(p.Mailboxes, m)
}

// unixUser returns the login for a Unix user of the old server, and plans their mailbox.
func (p *planner) unixUser(name string, at postfix.Position) mail.Login {
	login := directory.DefaultLogin(name)
	if a := p.Accounts[login]; a == nil || a.mailbox == nil {
		p.addMailbox(&Mailbox{Login: login, Address: name, source: at})
		p.cfg.Notef(at, "Unix user %s gets the login %s; its .forward file is not read", name, login)
		if _, exists := p.server.accounts[login]; exists && p.isFirstRun() && !slices.ContainsFunc(p.server.ProviderDomains, func(d mail.Domain) bool { return p.isUnixDomain(string(d)) }) {
			p.cfg.Problemf(at, "account:"+string(login), "account %s already exists, and would get the mail of Unix user %s; unless they are the same person, rename the user in the copied files", login, name)
		} else {
			p.noteExisting(login, "Unix user "+name, at)
		}
	}
	return login
}

// isFirstRun reports whether the plan adds domains, and the server has none of them yet.
func (p *planner) isFirstRun() bool {
	return slices.ContainsFunc(p.Domains, func(d *Domain) bool { return d.Login != "" }) &&
		!slices.ContainsFunc(p.Domains, func(d *Domain) bool { return p.server.domains[d.Name].Login != "" })
}
