package migrate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// compareDomain reports whether the domain will exist as planned, so that its forwards and recipients apply.
func (c *Changes) compareDomain(d *Domain) bool {
	object := "domain " + d.Name
	old, exists := c.server.domains[d.Name]
	oldKind, _ := directory.ParseKind(old.Kind)
	switch {
	case !exists && c.wasRemoved("domain/"+d.Name, object, d.Source), !c.hasAccount(d.Login):
		return false
	case !exists:
		c.note(Add, object, d.Source, "%s", d.describe())
	case oldKind == d.Kind:
		c.updateDomain(d, old)
		return true
	case !c.mayReplace(object, d.Source, "kind", kindName(oldKind), kindName(d.Kind)):
		if oldKind != directory.KindPush && d.Kind != directory.KindPush {
			return true
		}
		c.plan.config.Problemf(d.Source, "domain:"+d.Name, "%s is a %s domain in bsmtpd, but the plan needs a %s domain; add --overwrite to change it", d.Name, kindName(oldKind), kindName(d.Kind))
		return false
	}
	rec := domainRecord{Name: d.Name, Kind: d.Kind.String(), Addresses: d.Addresses, BackupMX: d.BackupMX}
	if d.Kind == directory.KindPush && c.server.defaultRoute(d.Login) != "" {
		rec.Route = waitingRoute.String()
	}
	if d.Subdomains {
		rec.Subdomains = &d.Subdomains
	}
	c.records.of(d.Login).addDomain(rec)
	if d.hasRoute() {
		c.domainRoutes = append(c.domainRoutes, domainRouteRequest{d, d.Route, d.Fallback})
	}
	return true
}

func (d *Domain) hasRoute() bool { return d.Route.Host != "" && d.Route != waitingRoute }

func kindName(k directory.DomainKind) string { return cli.DomainKindNames.Name(k.String()) }

func (d *Domain) describe() string {
	parts := []string{"account " + string(d.Login), "kind " + kindName(d.Kind)}
	if d.hasRoute() {
		parts = append(parts, "route "+d.Route.String())
	} else if d.Kind == directory.KindPush {
		parts = append(parts, "route none")
	}
	if d.Fallback.Host != "" {
		parts = append(parts, "fallback route "+d.Fallback.String())
	}
	if d.BackupMX {
		parts = append(parts, "backup MX")
	}
	if d.Subdomains {
		parts = append(parts, "with subdomains")
	}
	if len(d.Addresses) > 0 {
		parts = append(parts, "addresses "+strings.Join(d.Addresses, " "))
	}
	return strings.Join(parts, ", ")
}

// updateDomain compares a domain that exists with the planned kind.
func (c *Changes) updateDomain(d *Domain, old wire.Domain) {
	c.updateRoutes(d, old)
	object, rec := "domain "+d.Name, domainRecord{Name: d.Name}
	if d.Subdomains && (old.Subdomains == nil || !*old.Subdomains) && c.mayReplace(object, d.Source, "subdomains", "no", "yes") {
		rec.Subdomains = &d.Subdomains
	}
	if missing := without(d.Addresses, old.Addresses); len(missing) > 0 {
		c.note(Update, object, d.Source, "add addresses %s", strings.Join(missing, " "))
		rec.Kind, rec.Addresses = d.Kind.String(), append(missing, old.Addresses...)
	}
	if rec.Subdomains != nil || rec.Kind != "" {
		c.records.of(d.Login).addDomain(rec)
	}
}

// updateRoutes compares the route and fallback route of an existing domain.
func (c *Changes) updateRoutes(d *Domain, old wire.Domain) {
	object, r := "domain "+d.Name, domainRouteRequest{Domain: d}
	route, fallback := cmp.Or(old.Route, c.server.defaultRoute(old.Login)), ""
	if old.FallbackRoute != nil {
		fallback = *old.FallbackRoute
	}
	if c.replacesRoute(object, d.Name, d.Source, route, d.Route) {
		r.route = d.Route
	}
	if wants := d.Fallback.String(); wants != "" && (r.route.Host != "" && (fallback == "" || fallback == wants) || wants != fallback && c.mayReplace(object, d.Source, "fallback route", fallback, wants)) {
		r.fallback = d.Fallback
	}
	if r.route.Host+r.fallback.Host != "" {
		c.domainRoutes = append(c.domainRoutes, r)
	}
}

// replacesRoute is like mayReplace for the route of a domain or address. A kept route with weaker TLS is a problem.
func (c *Changes) replacesRoute(object, subject string, at postfix.Position, has string, wants nexthop.Route) bool {
	old, _ := nexthop.Parse(has) // the server has formatted it
	switch {
	case wants.Host == "", wants == waitingRoute && (has == "" || requiresTLS(old)):
		return false
	case has == "" || old == waitingRoute:
		c.note(Update, object, at, "route none → %s", wants)
		return true
	case old == wants.WithoutPassword():
		if c.overwrite && wants.Password != "" { // the stored one cannot be read
			c.note(Update, object, at, "set the route's password")
		}
		return c.overwrite && wants.Password != ""
	case !c.overwrite && isWeaker(old, wants):
		c.plan.config.Problemf(at, "tls:"+subject, "%s keeps its route %s, which has weaker TLS than in Postfix; change it, or add --overwrite", subject, has)
	}
	return c.mayReplace(object, at, "route", has, wants.String())
}

// reportMailboxesInPushDomains reports the addresses whose mail goes to a user mailbox, and not to the planned route.
func (c *Changes) reportMailboxesInPushDomains() {
	isPushed := map[mail.Domain]*Domain{}
	for _, d := range c.plan.Domains {
		if d.Kind == directory.KindPush {
			isPushed[mail.Domain(d.Name)] = d
		}
	}
	for _, address := range slices.Sorted(maps.Keys(c.server.holders)) {
		if d := isPushed[mail.Address(address).Domain()]; d != nil {
			c.plan.config.Problemf(d.Source, "mailbox:"+address, "%s has a mailbox in bsmtpd, "+
				"so its mail does not take the domain's route; see \"bsmtpd mailbox remove --help\"", address)
		}
	}
}
