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

	isTooLarge bool // the server will refuse it
}

// planAliases plans the forwards of a domain: one for each alias, and one to the login of each user who does not own
// the domain. planLayout removes the forwards that user mailboxes make unnecessary.
func (p *planner) planAliases(d *Domain) {
	aliases := map[string]*postfix.Entry{}
	for _, e := range p.virtual.byDomain[d.Name] {
		local, _, _ := postfix.SplitAddress(e.Key)
		aliases[local] = e
	}
	catchAll := p.planCatchAll(d, aliases)
	for _, local := range slices.Sorted(maps.Keys(d.users)) { // first, in case the account reaches its limit of forwards
		if e := aliases[local]; local != "" && e != nil {
			p.addForward(d, local, e.Position, postfix.SplitAddresses(e.Value), catchAll != nil)
		} else if local != "" {
			p.checkShadowed(d, local, d.users[local].source)
			p.addForward(d, local, d.users[local].source, []string{local + "@" + d.Name}, catchAll != nil)
		}
	}
	for _, local := range slices.Sorted(maps.Keys(aliases)) {
		if local != "" && d.users[local] == nil {
			p.planAlias(d, local, aliases[local], catchAll != nil)
		}
	}
	if catchAll != nil { // last, because the server would take it for a loop without the other forwards
		d.Forwards = append(d.Forwards, *catchAll)
	}
}

// planAlias plans the alias of an address that has no mailbox. If it names itself, Postfix bounces that copy.
// PostfixAdmin leaves such an alias behind when it disables a mailbox.
func (p *planner) planAlias(d *Domain, local string, e *postfix.Entry, hasCatchAll bool) {
	address, targets := local+"@"+d.Name, postfix.SplitAddresses(e.Value)
	isDeliveredElsewhere := d.Kind == directory.KindPush || d.hasUnixUsers() || d.AddressRoutes[address] != nil
	mayExist := isDeliveredElsewhere || d.users[""] != nil || p.unknownRecipients(d) != ""
	others := slices.DeleteFunc(slices.Clone(targets), func(to string) bool { return p.qualify(to) == address })
	switch {
	case mayExist, len(others) == len(targets):
		p.addForward(d, local, e.Position, targets, hasCatchAll)
	case len(others) > 0:
		p.addForward(d, local, e.Position, others, hasCatchAll)
	case hasCatchAll, d.Kind == directory.KindCatchAll:
		p.cfg.Problemf(e.Position, "alias:"+address, "%s has an alias to itself but no mailbox, so Postfix bounces its mail; "+
			"the catch-all now gets it, unless you run: bsmtpd rule add reject --recipient %[1]s --for never --reason disabled", address)
	default:
		p.cfg.Notef(e.Position, "%s is not translated, because it has an alias to itself but no mailbox", address)
	}
}

// planCatchAll returns the forward for a domain's "@domain" alias, or nil if it needs none.
func (p *planner) planCatchAll(d *Domain, aliases map[string]*postfix.Entry) *Forward {
	e := aliases[""]
	if e == nil {
		return p.planCatchAllMailbox(d)
	}
	targets := postfix.SplitAddresses(e.Value)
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
		p.cfg.Problemf(e.Position, "alias:@"+d.Name, "the alias @%s is not translated, because %v; %s", d.Name, err, d.fate())
		if d.Kind != directory.KindPush {
			d.Kind = directory.KindCatchAll
		}
		return nil
	}
	return &f
}

// checkShadowed reports an address without an alias of its own whose mail Postfix gives to the "@domain" alias.
func (p *planner) checkShadowed(d *Domain, local string, at postfix.Position) {
	if e := p.virtual.Lookup("@" + d.Name); e != nil && !p.deliversToItself(d, local, e) {
		p.cfg.Problemf(at, "mailbox:"+local+"@"+d.Name, "%s@%s now gets its own mail; in Postfix, the alias @%[2]s took it", local, d.Name)
	}
}

// planCatchAllMailbox returns the forward for a catch-all mailbox that belongs to a user, or nil if none is needed.
func (p *planner) planCatchAllMailbox(d *Domain) *Forward {
	m := d.users[""]
	switch {
	case m == nil:
		return nil
	case d.Login == "":
		p.cfg.Problemf(m.source, "mailbox:@"+d.Name, "the mailbox of @%s is not translated, because the domain is in node.provider_domains", d.Name)
		return nil
	case m.Login == d.Login:
		d.Kind = directory.KindCatchAll
		return nil
	}
	return &Forward{From: "@" + d.Name, Source: m.source, To: []string{p.server.mailboxAddress(m.Login)}}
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
	if err != nil {
		f = p.fallBack(d, local, at, err, hasCatchAll)
	} else if d.Login == "" {
		p.checkNamesakes(local, f)
	}
	if len(f.To) > 0 {
		d.Forwards = append(d.Forwards, f)
	}
	if f.Keep {
		d.Addresses = append(d.Addresses, local)
	}
}

// fallBack reports an alias that cannot be translated, and returns what replaces it. Its mail goes to the address's
// own mailbox if it has one, and otherwise to the domain's account instead of to a catch-all alias.
func (p *planner) fallBack(d *Domain, local string, at postfix.Position, cause error, hasCatchAll bool) Forward {
	f, login, fate := Forward{From: local + "@" + d.Name, Source: at}, d.Login, d.fate()
	if old := p.server.forwards[p.server.forwardKey(f.From)]; slices.ContainsFunc(old.To, func(to mail.Address) bool { return p.server.loginAt(string(to)) == "" }) {
		p.cfg.Problemf(at, "alias:"+f.From, "the alias %s is not translated, because %v; its existing forward %s stays in effect", f.From, cause, describeTargets(convertAll[string](old.To), old.Keep))
		return f
	}
	_, invalid := mail.ParseAddress(f.From)
	canForward := invalid == nil && d.Login != "" && d.Kind != directory.KindPush
	m := d.users[local]
	if m != nil && canForward {
		login, fate = m.Login, fmt.Sprintf("its mail goes to the mailbox of %s", m.Login)
	}
	p.cfg.Problemf(at, "alias:"+f.From, "%s is not forwarded, because %v; %s", f.From, cause, fate)
	switch {
	case canForward && (login != d.Login || hasCatchAll):
		f.To = []string{p.server.mailboxAddress(login)}
		f.IncludesSelf, f.Own = true, f.To
	case m != nil && m.Login != d.Login && d.Login != "":
		d.Kind = directory.KindCatchAll // listing the address would give it to the owner in later runs too
	default:
		f.Keep = true
	}
	return f
}

// checkNamesakes reports addresses in node.provider_domains that have the same local part but different
// destinations. They are one account's addresses, and it has only one forward.
func (p *planner) checkNamesakes(local string, f Forward) {
	if len(f.To) == 0 && f.Keep && !f.IncludesSelf || len(f.To) == 1 && !f.Keep && p.server.forwardKey(f.To[0]) == p.server.forwardKey(f.From) {
		return // an alias for its namesake
	}
	first, ok := p.namesakes[local]
	if !ok {
		p.namesakes[local] = f
	} else if describeTargets(first.To, first.Keep) != describeTargets(f.To, f.Keep) {
		p.cfg.Problemf(f.Source, "alias:"+f.From, "%s and %s have different destinations, but are both addresses of account %s; remove one of the domains from node.provider_domains", first.From, f.From, local)
	}
}

// checkDestination returns an error if only the old server can deliver to an address. bsmtpd would look up the
// domain's MX records, and the mail would bounce.
func (p *planner) checkDestination(address string) error {
	_, domain, _ := postfix.SplitAddress(address)
	if p.domainOf(address) != nil || p.server.loginAt(address) != "" || p.server.domains[domain].Login != "" || slices.Contains(p.server.ProviderDomains, mail.Domain(domain)) {
		return nil
	}
	if p.isHostName(domain) {
		return fmt.Errorf("%s is the old server's own name", domain)
	}
	if !strings.Contains(domain, ".") || strings.HasSuffix(domain, ".localdomain") {
		return fmt.Errorf("%s is not a complete domain name", domain)
	}
	return p.outbound.check(address)
}

// completeDomain appends mydomain to a name without a dot, if Postfix does.
func (p *planner) completeDomain(domain string) string {
	if !strings.ContainsAny(domain, ".[") && p.cfg.Bool("append_dot_mydomain") {
		domain += "." + p.cfg.Value("mydomain")
	}
	return postfix.Normalize(domain)
}

// qualify completes and normalizes the domain of an alias target, which is myorigin if it has none.
func (p *planner) qualify(target string) string {
	local, domain, ok := postfix.SplitAddress(target)
	if i := strings.LastIndexByte(target, '%'); !ok && i > 0 && !isCommandOrFile(target) { // allow_percent_hack
		local, domain = target[:i], target[i+1:]
	}
	domain = p.completeDomain(cmp.Or(domain, p.origin))
	if p.domains[domain] != nil || p.isUnixDomain(domain) {
		local = strings.ToLower(local)
	}
	return local + "@" + domain
}

// isUnixDomain reports whether Postfix delivers a domain's mail to its Unix users.
func (p *planner) isUnixDomain(domain string) bool {
	d := p.domains[domain]
	return domain == postfix.UnknownHost || p.classes[classLocal].Match(domain) != nil && (d == nil || d.Kind != directory.KindPush && d.class == classLocal)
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
	x := localExpander{planner: p, domain: d, from: f.From, at: at, seen: map[*postfix.Entry]bool{}}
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
		case d.hasUnixUsers() && local != "":
			x.expandLocal(local, d.Name)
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
	f.To, f.Keep = x.to, f.Keep || x.keep
	return f, x.err
}

// planLocalNames forwards the names in alias_maps and the known Unix users in a domain of mydestination.
func (p *planner) planLocalNames(d *Domain) {
	if !d.hasUnixUsers() {
		return
	}
	names, tables := map[string]postfix.Position{}, p.cfg.Maps("alias_maps")
	if d.Kind != directory.KindPush {
		tables = slices.Concat(tables, p.localRecipients())
	}
	for e := range tables.All() {
		if local, domain, _ := postfix.SplitAddress(e.Key); local == "" && d.Kind != directory.KindPush {
			d.Kind = directory.KindCatchAll
		} else if local != "" && (domain == "" || domain == d.Name) {
			names[local] = e.Position
			if other := p.localUsers[local]; domain != "" && other == "" {
				p.localUsers[local] = e.Key
			} else if domain != "" && other != e.Key {
				p.cfg.Problemf(e.Position, "mailbox:"+e.Key, "%s and %s both become Unix user %s; if they are different people, move their domains to virtual_mailbox_domains in a copy of main.cf", other, e.Key, local)
			}
		}
	}
	var catchAll []Forward
	if n := len(d.Forwards) - 1; n >= 0 && strings.HasPrefix(d.Forwards[n].From, "@") {
		d.Forwards, catchAll = d.Forwards[:n], []Forward{d.Forwards[n]}
	}
	add := func(name string, at postfix.Position) {
		if p.virtual.Lookup(name+"@"+d.Name) == nil {
			if e := p.virtual.Lookup("@" + d.Name); e != nil && !p.deliversToItself(d, name, e) {
				p.cfg.Problemf(e.Position, "alias:@"+d.Name, "the Unix users and local aliases of %s now get their own mail; in Postfix, the alias @%[1]s took it", d.Name)
			}
			p.addForward(d, name, at, []string{name + "@" + d.Name}, catchAll != nil)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		add(name, names[name])
	}
	for _, m := range p.Mailboxes { // now includes the Unix users that only an alias names, such as root
		if _, listed := names[m.Address]; !listed && !strings.Contains(m.Address, "@") {
			add(m.Address, m.source)
		}
	}
	d.Forwards = append(d.Forwards, catchAll...)
}

// deliversToItself reports whether the alias e of an address is nil or names only that address.
func (p *planner) deliversToItself(d *Domain, local string, e *postfix.Entry) bool {
	return e == nil || !slices.ContainsFunc(postfix.SplitAddresses(e.Value), func(to string) bool { return p.qualify(to) != local+"@"+d.Name })
}
