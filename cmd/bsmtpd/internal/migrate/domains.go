package migrate

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// anySubdomain is prepended to a domain to look up what applies to subdomains that have no entry of their own.
const anySubdomain = "*."

const subdomainNote = "relay_domains also matches subdomains; those without a transport entry now use their parent domain's route"

// findDomains plans the domains that Postfix accepts mail for. A subdomain that only matches its parent's entry
// becomes a domain of its own if a table names it.
func (p *planner) findDomains(ctx context.Context) {
	names := map[string]bool{}
	for i, list := range p.classes {
		for _, item := range list.Items {
			if strings.HasPrefix(item.Pattern, ".") && (class(i) != classRelay || p.cfg.MatchesSubdomains("relay_domains")) {
				p.cfg.Notef(item.Position, "%s is not translated, because it matches no domain in this list; see parent_domain_matches_subdomains", item.Pattern)
			}
			names[strings.TrimPrefix(item.Pattern, ".")] = true
		}
	}
	for _, m := range []addressMaps{p.virtual, p.mailboxMaps, p.relayRecipients} {
		for domain := range m.byDomain {
			names[domain] = true
		}
	}
	for e := range p.router.transports.All() {
		if e.Key != "*" && !strings.Contains(e.Key, "@") {
			names[strings.TrimPrefix(e.Key, ".")] = true
		}
	}
	for e := range p.router.defaultTransport(classRelay).service.Maps("smtp_tls_policy_maps").All() {
		if name := strings.TrimPrefix(e.Key, "."); !names[name] && !strings.ContainsAny(name, "[:") {
			names[name] = false
		}
	}
	delete(names, "")
	for _, name := range slices.SortedFunc(maps.Keys(names), parentsFirst) {
		if !names[name] && p.parentWithSubdomains(name) == nil { // a TLS policy matters only where the parent's route would apply
			continue
		}
		if d := p.newDomain(ctx, name); d != nil {
			p.domains[name], p.Domains = d, append(p.Domains, d)
		}
	}
	slices.SortFunc(p.Domains, func(a, b *Domain) int { return strings.Compare(a.Name, b.Name) })
	if parent := p.parentWithSubdomains(p.hostname); parent != nil && p.domains[p.hostname] == nil && p.classes[classLocal].Match(p.hostname) != nil {
		p.cfg.Problemf(p.cfg.Position("myhostname"), "domain:"+p.hostname, "mail for %s takes the route of %s, because that includes its subdomains", p.hostname, parent.Name)
	}
	for _, item := range p.classes[classRelay].Items {
		if parent := p.parentWithSubdomains(item.Pattern); item.Excluded && parent != nil {
			p.cfg.Problemf(item.Position, "domain:"+item.Pattern, "!%s is not translated: bsmtpd accepts all subdomains of %s", item.Pattern, parent.Name)
		}
	}
}

func parentsFirst(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return strings.Compare(a, b)
}

// classify returns the address class of a domain and the item that lists it. item is nil for a remote domain.
func (p *planner) classify(name string) (c class, item *postfix.ListItem) {
	for i, list := range p.classes {
		patterns := []string{name}
		if class(i) == classRelay {
			patterns = domainKeys(name, p.cfg.MatchesSubdomains("relay_domains"))
		}
		if item := list.Match(patterns...); item != nil {
			return class(i), item
		}
	}
	return 0, nil
}

// isHosted reports whether a key of a table is a domain, or a pattern for subdomains, that Postfix accepts mail for.
func (p *planner) isHosted(key string) bool {
	if parent, ok := strings.CutPrefix(key, "."); ok {
		key = anySubdomain + parent
	}
	_, item := p.classify(key)
	return item != nil
}

// isHostName reports whether a domain names the old server itself.
func (p *planner) isHostName(domain string) bool {
	return domain == p.hostname || domain == "localhost" || strings.HasPrefix(domain, "localhost.")
}

// isMailDomain reports whether the old server's hostname is also a domain that the Internet sends mail to.
func (p *planner) isMailDomain(ctx context.Context) bool {
	if _, err := mail.ParseDomain(p.hostname); err != nil || strings.HasPrefix(p.hostname, "localhost.") {
		return false
	}
	if strings.Count(p.hostname, ".") == 1 || p.hostname == postfix.Normalize(p.cfg.Value("mydomain")) && strings.Contains(p.hostname, ".") {
		return true
	}
	records, _ := p.router.dns.mx(ctx, p.hostname)
	return len(records) > 0
}

// newDomain plans a domain's kind and route. It returns nil if the domain is not migrated.
func (p *planner) newDomain(ctx context.Context, name string) *Domain {
	lookupName := name
	c, item := p.classify(name)
	if item == nil { // perhaps only its subdomains are listed
		lookupName = anySubdomain + name
		if c, item = p.classify(lookupName); item == nil || c != classRelay {
			return nil
		}
		p.cfg.Problemf(item.Position, "domain:"+name, "bsmtpd also accepts mail for %s itself, not only for its subdomains", name)
	}
	if name == "localdomain" && p.hostname == postfix.UnknownHost && !p.cfg.IsSet("mydomain") {
		p.cfg.Problemf(item.Position, "mydomain", `mydomain is not known; in a copy of main.cf, add the output of "postconf myhostname mydomain"`)
		return nil
	}
	if _, err := directory.CheckDomain(directory.Domain{Name: mail.Domain(name), Login: "x"}); err != nil && !p.isHostName(name) {
		if p.mayBeLocalPart(name, c) {
			return nil
		}
		p.cfg.Problemf(item.Position, "domain:"+name, "%v", err)
		return nil
	}
	switch {
	case c == classLocal && p.isHostName(name) && (name != p.hostname || !p.isMailDomain(ctx)):
		if name == p.hostname && name != postfix.UnknownHost {
			p.cfg.Notef(p.cfg.Position("myhostname"), "%s is the old server's own name and is not migrated; if it receives mail, add it as a domain", name)
		}
		return nil
	case !strings.Contains(name, "."): // a local part in virtual_alias_maps, which is also the default list of domains
		return nil
	case p.mayBeLocalPart(name, c) && name != p.origin && !p.virtual.Incomplete(name):
		p.cfg.Notef(item.Position, "%s is not migrated as a domain, because it has no addresses", name)
		return nil
	}
	d := &Domain{Name: name, Source: item.Position, Kind: directory.KindMailbox, class: c, users: map[string]*Mailbox{}, AddressRoutes: map[string]*AddressRoute{}}
	if c != classAlias && !p.planDelivery(ctx, d, lookupName, item.Pattern != name) {
		return nil
	}
	return d
}

// mayBeLocalPart reports whether a listed name has no addresses, so that it may be a key without a domain in a table
// that lists both.
func (p *planner) mayBeLocalPart(name string, c class) bool {
	return len(p.virtual.byDomain[name]) == 0 &&
		(c == classAlias || c == classMailbox && len(p.mailboxMaps.byDomain[name]) == 0 && p.mailboxMaps.Lookup(name) != nil && !p.mailboxMaps.Incomplete(name))
}

// planDelivery sets the kind and route of a domain from the transport for lookupName. isImplied is set if the domain only
// matches its parent's entry. It returns false if the domain is not migrated.
func (p *planner) planDelivery(ctx context.Context, d *Domain, lookupName string, isImplied bool) bool {
	t := p.router.transport(lookupName, d.class)
	if d.usesLocal = t.service.Command == "local"; d.usesLocal {
		t = p.router.mailboxTransport(t)
	}
	stored := p.router.storesMail(t) && (t.service.Command != "pipe" || d.class != classRelay)
	if stored && d.class == classLocal && !d.usesLocal && len(p.mailboxMaps.byDomain[d.Name]) > 0 { // its users are not Unix users
		d.class = classMailbox
	}
	d.usesPaths = t.service.Command == "virtual" && !t.uncertain && p.cfg.Value("virtual_mailbox_base") != ""
	switch command := t.service.Command; {
	case command == "error" && t.service.Name != "retry", command == "discard":
		p.cfg.Notef(t.source, "%s is not migrated, because Postfix does not deliver its mail (transport %s)", d.Name, t.service.Name)
		return false
	case stored && p.opts.MailboxRoute.Host == "" && !p.server.pushesByLMTP(d.Name):
		if (command == "lmtp" || command == "pipe") && p.server.domains[d.Name].Login == "" {
			p.cfg.Notef(t.source, "the mailboxes behind transport %s move to bsmtpd, which has no Sieve scripts or vacation replies; "+
				"to leave them in Dovecot, add --mailbox-route lmtp://HOST", t.service.Name)
		}
		return true
	case slices.Contains(p.server.ProviderDomains, mail.Domain(d.Name)):
		p.cfg.Problemf(d.Source, "domain:"+d.Name, "%s is relayed, but it is in node.provider_domains, which has only mailboxes; remove it from that setting", d.Name)
		return false
	}
	d.Kind = directory.KindPush
	if parent := p.parentDomain(d.Name); stored {
		d.staysInDovecot = true
		d.Route = p.opts.MailboxRoute
		d.nextHops = []nexthop.Route{d.Route}
		if e := p.mailboxMaps.Lookup("@" + d.Name); e != nil && d.usesPaths {
			p.cfg.Problemf(e.Position, "mailbox:@"+d.Name, "@%s has a catch-all mailbox; unless the server at its route has one too, add a forward for each address", d.Name)
		}
	} else if parent != nil && parent.Kind == directory.KindPush && t.usesOwnMX() && !t.specific && isImplied &&
		!newSMTPClient(t).policy(d.Name).isMandatory() && !p.router.isMX(ctx, d.Name, t) {
		p.cfg.Notef(p.cfg.Position("relay_domains"), subdomainNote)
		d.Route, d.Fallback = parent.Route, parent.Fallback
		d.nextHops = slices.Clone(parent.nextHops)
	} else {
		p.router.planRoutes(ctx, d, t)
	}
	p.planSubdomains(d, t)
	return true
}

// planSubdomains makes a push domain accept the subdomains that Postfix relays. t is the domain's transport.
func (p *planner) planSubdomains(d *Domain, t transport) {
	c, item := p.classify(anySubdomain + d.Name)
	if item == nil || c != classRelay {
		return
	}
	if len(p.relayRecipients.Maps) > 0 && !p.relayRecipients.Incomplete(d.Name) && !p.acceptsUnlisted() {
		return // Postfix rejects every address in a subdomain that the recipient maps do not name
	}
	d.Subdomains = true
	sub := p.router.transport(anySubdomain+d.Name, c)
	if sub.service.Command == "smtp" && !sub.equal(t) || sub.usesOwnMX() {
		spec, _, _ := strings.Cut(cmp.Or(sub.nexthop, anySubdomain+d.Name), " ")
		client, wanted := newSMTPClient(sub), nexthop.Route{Host: d.Route.Host}
		policy := client.policy(spec)
		client.setTLS(&wanted, policy, "")
		if d.hasRoute() && isWeaker(d.Route, wanted) && !p.cfg.Problemf(policy.Position, "tls:."+d.Name,
			"subdomains of %s require stronger TLS than that of its route %s; the domain's mail waits unless you set a route or accept this problem", d.Name, d.Route) {
			d.withholdRoute()
		}
	}
	switch {
	case sub.equal(t) && !sub.usesOwnMX():
	case !sub.specific:
		p.cfg.Notef(p.cfg.Position("relay_domains"), subdomainNote)
	default:
		p.cfg.Problemf(sub.source, "route:."+d.Name, "subdomains of %s cannot have another route than the domain; add each of them as a domain", d.Name)
	}
}

// parentDomain returns the nearest planned parent of a domain, or nil if there is none.
func (p *planner) parentDomain(name string) *Domain {
	for _, parent := range postfix.Parents(name) {
		if d := p.domains[parent]; d != nil {
			return d
		}
	}
	return nil
}

// parentWithSubdomains is like parentDomain, but returns nil unless that parent accepts its subdomains.
func (p *planner) parentWithSubdomains(name string) *Domain {
	if d := p.parentDomain(name); d != nil && d.Subdomains {
		return d
	}
	return nil
}
