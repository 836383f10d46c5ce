package directory

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/mail/nexthop"
)

// An import changes subdomains, backup MX, fallback routes, relay networks and RADIUS names only if the file names them.
// Files from older builds and from billing systems lack them, and must not stop the mail that depends on them.

// optionalColumns returns the optional account columns. They do not count toward AllFields, and an export writes them
// last, so that the other columns keep their positions.
func optionalColumns() []column {
	return append([]column{
		{"fallback_route", func(r *Record) string { return r.Account.FallbackRoute.String() },
			func(r *Record, s string) (err error) { r.Account.FallbackRoute, err = nexthop.Parse(s); return err },
			func(dst, old *Account) { dst.FallbackRoute = old.FallbackRoute }},
		{"relay_networks", func(r *Record) string { return strings.Join(FormatRelayNetworks(r.Account.RelayNetworks), " ") },
			func(r *Record, s string) (err error) {
				r.Account.RelayNetworks, err = ParseRelayNetworks(splitList(s))
				return err
			},
			func(dst, old *Account) { dst.RelayNetworks = old.RelayNetworks }},
		{"radius_names", func(r *Record) string { return formatRADIUSNames(r.Account.RADIUSNames) },
			func(r *Record, s string) (err error) { r.Account.RADIUSNames, err = ParseRADIUSNames(s); return err },
			func(dst, old *Account) { dst.RADIUSNames = old.RADIUSNames }},
	}, mailboxColumns()...)
}

const passwordHashColumn = "password_hash"

// passwordColumns returns the account columns that hold secrets. Only password_hash is ever exported.
func passwordColumns() []column {
	return []column{
		{name: "route_password", set: func(r *Record, s string) error { r.Passwords.Route = s; return nil }},
		{name: "fallback_route_password", set: func(r *Record, s string) error { r.Passwords.Fallback = s; return nil }},
		{name: passwordHashColumn, set: func(r *Record, s string) error { r.PasswordHash = s; return nil }},
	}
}

// RoutePasswords holds new passwords for the route and the fallback route of an account or domain. An empty field
// sets none, so that a stored password is kept; see Account.CompleteRoutes.
type RoutePasswords struct {
	Route    string `json:"route_password,omitempty"`
	Fallback string `json:"fallback_route_password,omitempty"`
}

// Apply sets the passwords of a route and its fallback.
func (p RoutePasswords) Apply(route, fallback *nexthop.Route) {
	route.Password, fallback.Password = cmp.Or(p.Route, route.Password), cmp.Or(p.Fallback, fallback.Password)
}

// The bits of Record.optionalFields, in the order of optionalColumns.
const (
	routingFallback Fields = 1 << iota
	routingNetworks
	routingRADIUSNames
	optionalSendAs
	optionalLoginAddress
	optionalAllowance
	optionalOwner
	optionalMailAddresses

	allOptional = optionalMailAddresses<<1 - 1
)

// The marks that may follow the name of a domain in the domains column.
const (
	subdomainsMark = "+subdomains"
	backupMXMark   = "+backup-mx"
)

// cutDomainRouting splits an item of the domains column, "NAME[+subdomains][+backup-mx][=ROUTE][|FALLBACK]". It
// returns the domain and the fields that the item specifies.
func cutDomainRouting(item string) (name string, d Domain, present Fields, err error) {
	item, fallback, hasFallback := strings.Cut(item, "|")
	name, route, hasRoute := strings.Cut(item, "=")
	name, d.Subdomains = strings.CutSuffix(strings.ToLower(name), subdomainsMark)
	if name, d.BackupMX = strings.CutSuffix(name, backupMXMark); !d.Subdomains { // the marks may have either order
		name, d.Subdomains = strings.CutSuffix(name, subdomainsMark)
	}
	if d.Route, err = nexthop.Parse(route); err == nil {
		d.FallbackRoute, err = nexthop.Parse(fallback)
	}
	if err != nil {
		err = fmt.Errorf("domain %s: %w", name, err)
	}
	return name, d, fieldRoute.when(hasRoute) | fieldFallback.when(hasFallback) | fieldSubdomains.when(d.Subdomains) | fieldBackupMX.when(d.BackupMX), err
}

// completeDomainRouting marks the subdomains and fallback routes of a CSV record's domains as specified if the file
// has all columns, as an export does. The builds that export radius_names also export the backup MX mark.
func (r *Record) completeDomainRouting() {
	if r.Fields == AllFields() && r.optionalFields&(routingFallback|routingNetworks) == routingFallback|routingNetworks {
		for i := range r.domainFields {
			r.domainFields[i] |= fieldSubdomains | fieldFallback | fieldBackupMX.when(r.optionalFields&routingRADIUSNames != 0)
		}
	}
}
