package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// Forward is a planned forward.
type Forward struct {
	From   string // an address or "@domain"
	Source postfix.Position
	To     []string
	Keep   bool

	// If the alias includes its own address, Postfix's queue can hold mail for that address whose other copies
	// are already sent. Own is then the part of To that reaches the address's own mailbox, and is all that applies
	// during the takeover.
	IncludesSelf bool
	Own          []string
}

// aliasEntries returns the virtual aliases of a domain. Keys without a domain apply to myorigin and mydestination.
func (p *planner) aliasEntries(d *Domain) []*postfix.Entry {
	entries := slices.Clone(p.virtual.byDomain[d.Name])
	if d.Name == p.origin || d.class == classLocal {
		for _, e := range p.virtual.byDomain[""] {
			if p.domains[e.Key] == nil && p.virtual.Lookup(e.Key+"@"+d.Name) == nil {
				entries = append(entries, e)
			}
		}
	}
	return entries
}

// planAliases plans the forwards of a domain: one for each alias, and one for each user with an account of their own.
func (p *planner) planAliases(d *Domain) {
	aliases := map[string]*postfix.Entry{}
	for _, e := range p.aliasEntries(d) {
		local, _, _ := postfix.SplitAddress(e.Key)
		aliases[local] = e
	}
	catchAll := p.planCatchAll(d, aliases)
	for _, local := range slices.Sorted(maps.Keys(aliases)) {
		if e := aliases[local]; local != "" {
			p.addForward(d, local, e.Position, postfix.SplitList(e.Value), catchAll != nil)
		}
	}
	for _, local := range slices.Sorted(maps.Keys(d.users)) {
		if m := d.users[local]; local != "" && aliases[local] == nil {
			p.addForward(d, local, m.source, []string{local + "@" + d.Name}, catchAll != nil)
		}
	}
	if catchAll != nil { // last, because the server would take it for a loop without the other forwards
		d.Forwards = append(d.Forwards, *catchAll)
	}
	if d.Kind == directory.KindPush && len(d.Forwards) > 0 && p.cfg.Value("recipient_delimiter") != "" {
		p.cfg.Notef(p.cfg.Position("recipient_delimiter"), "in relayed domains, mail for ALIAS+TAG goes to the customer's server instead of following the alias")
	}
}

// planCatchAll returns the forward for a domain's "@domain" alias, or nil if it needs none.
func (p *planner) planCatchAll(d *Domain, aliases map[string]*postfix.Entry) *Forward {
	e := aliases[""]
	if e == nil {
		return nil
	}
	targets := postfix.SplitList(e.Value)
	f, err := p.translateAlias(d, "", e.Position, targets, true)
	if len(targets) == 1 && d.Login != "" {
		local, domain, _ := postfix.SplitAddress(p.qualify(targets[0]))
		if m := d.users[local]; domain == d.Name && m != nil && m.Login == d.Login && p.deliversToItself(d, local, aliases[local]) {
			d.Kind = directory.KindCatchAll
			return nil
		}
	}
	switch {
	case d.Login == "":
		err = errors.New("the domain is in node.provider_domains")
	case err == nil && d.Kind == directory.KindPush:
		err = p.checkRelayedCatchAll(d, f, aliases)
	}
	if err != nil {
		p.cfg.Problemf(e.Position, "the alias @%s is not translated, because %v; %s", d.Name, err, d.fate())
		if d.Kind != directory.KindPush {
			d.Kind = directory.KindCatchAll
		}
		return nil
	}
	for _, local := range slices.Sorted(maps.Keys(d.users)) {
		if aliases[local] == nil && !slices.Contains(f.To, local+"@"+d.Name) {
			p.cfg.Notef(d.users[local].source, "%s@%s now gets its own mail; in Postfix, the alias @%[2]s took it", local, d.Name)
		}
	}
	return &f
}

// checkRelayedCatchAll returns an error if some addresses of a push domain must bypass its catch-all forward f.
// bsmtpd has no such exceptions.
func (p *planner) checkRelayedCatchAll(d *Domain, f Forward, aliases map[string]*postfix.Entry) error {
	for _, local := range slices.Sorted(maps.Keys(aliases)) {
		if local != "" && p.deliversToItself(d, local, aliases[local]) {
			return fmt.Errorf("it would also forward %s@%s", local, d.Name)
		}
	}
	for _, to := range f.To {
		if local, domain, _ := postfix.SplitAddress(to); domain == d.Name && aliases[local] == nil {
			return fmt.Errorf("it would also forward its own destination %s", to)
		}
	}
	return nil
}

// fate says where mail goes for an address of the domain that has no forward.
func (d *Domain) fate() string {
	switch {
	case d.Kind == directory.KindPush:
		return "its mail goes to the customer's server"
	case d.Login == "":
		return "its mail goes to the account of that name, if there is one"
	}
	return fmt.Sprintf("its mail goes to the mailbox of account %s", d.Login)
}

// addForward plans the delivery of an address to its targets. If that is impossible, the address is still accepted.
func (p *planner) addForward(d *Domain, local string, at postfix.Position, targets []string, hasCatchAll bool) {
	if d.Login == "" && p.providerLogin(d, local, at) == "" {
		return
	}
	f, err := p.translateAlias(d, local, at, targets, hasCatchAll)
	switch {
	case err != nil:
		p.cfg.Problemf(at, "%s is not forwarded, because %v; %s", f.From, err, d.fate())
		if m := d.users[local]; m != nil && m.Login != d.Login && d.Login != "" {
			d.Kind = directory.KindCatchAll // listing the address would give it to the owner in later runs too
		}
	case len(f.To) > 0:
		d.Forwards = append(d.Forwards, f)
	}
	if err != nil || f.Keep {
		d.Addresses = append(d.Addresses, local)
	}
}

// qualify normalizes the domain of an alias target, and appends myorigin if it has none.
func (p *planner) qualify(target string) string {
	local, domain, _ := postfix.SplitAddress(strings.TrimSuffix(strings.TrimPrefix(target, "<"), ">"))
	domain = postfix.Normalize(cmp.Or(domain, p.origin))
	if p.domains[domain] != nil || p.isUnixDomain(domain) {
		local = strings.ToLower(local)
	}
	return local + "@" + domain
}

// isUnixDomain reports whether Postfix delivers a domain's mail to its Unix users.
func (p *planner) isUnixDomain(domain string) bool {
	d := p.domains[domain]
	return domain == postfix.UnknownHost || p.classes[classLocal].Match(domain, false) != nil && (d == nil || d.Kind != directory.KindPush)
}

// translateAlias returns the forward from an address, or from "@domain" if local is empty, to its targets. To is
// empty if the address needs no forward.
func (p *planner) translateAlias(d *Domain, local string, at postfix.Position, targets []string, hasCatchAll bool) (Forward, error) {
	f := Forward{From: local + "@" + d.Name, Source: at}
	if _, err := relay.ParseAddressOrDomain(f.From); err != nil {
		return f, err
	}
	if len(targets) == 0 {
		return f, errors.New("it has no destination")
	}
	x := localExpander{planner: p, at: at, seen: map[*postfix.Entry]bool{}}
	for _, target := range targets {
		if strings.HasPrefix(target, "@") && local != "" {
			target = local + target
		}
		to := p.qualify(target)
		name, domain, _ := postfix.SplitAddress(to)
		before := len(x.to)
		switch m := d.users[local]; {
		case to != f.From && name != "" && p.isUnixDomain(domain):
			x.expandVirtual(name, domain)
		case to != f.From:
			x.add(to)
		case d.class == classLocal && d.Kind != directory.KindPush && local != "":
			x.expandLocal(local)
		case m != nil && (m.Login != d.Login || hasCatchAll):
			x.addMailbox(m.Login)
		default:
			f.Keep = true
		}
		if to == f.From {
			f.IncludesSelf, f.Own = true, append(f.Own, x.to[before:]...)
		}
	}
	if d.Login == "" { // in the provider's domain, the address is that of its own mailbox
		isOwn := func(to string) bool { return to == p.server.mailboxAddress(mail.Login(local)) }
		f.Keep = f.Keep || slices.ContainsFunc(x.to, isOwn)
		x.to, f.Own = slices.DeleteFunc(x.to, isOwn), slices.DeleteFunc(f.Own, isOwn)
	}
	f.To = x.to
	return f, x.err
}

// planLocalNames forwards the names in alias_maps and the known Unix users in a domain of mydestination.
func (p *planner) planLocalNames(d *Domain) {
	if d.class != classLocal || d.Kind == directory.KindPush {
		return
	}
	names := map[string]postfix.Position{}
	for _, m := range p.Mailboxes {
		if !strings.Contains(m.Address, "@") {
			names[m.Address] = m.source
		}
	}
	for e := range slices.Concat(p.cfg.Maps("alias_maps"), p.localRecipients()).All() {
		if local, domain, _ := postfix.SplitAddress(e.Key); local == "" {
			d.Kind = directory.KindCatchAll
		} else if domain == "" || domain == d.Name {
			names[local] = e.Position
		}
	}
	var catchAll []Forward
	if n := len(d.Forwards) - 1; n >= 0 && strings.HasPrefix(d.Forwards[n].From, "@") {
		d.Forwards, catchAll = d.Forwards[:n], []Forward{d.Forwards[n]}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if p.virtual.Lookup(name+"@"+d.Name) == nil && p.virtual.Lookup(name) == nil {
			p.addForward(d, name, names[name], []string{name + "@" + d.Name}, false)
		}
	}
	d.Forwards = append(d.Forwards, catchAll...)
}

// deliversToItself reports whether the alias e of an address is nil or names only that address.
func (p *planner) deliversToItself(d *Domain, local string, e *postfix.Entry) bool {
	return e == nil || !slices.ContainsFunc(postfix.SplitList(e.Value), func(to string) bool { return p.qualify(to) != local+"@"+d.Name })
}
