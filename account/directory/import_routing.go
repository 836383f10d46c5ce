package directory

import (
	"fmt"
	"strings"

	"bsmtpd/mail/nexthop"
)

// An import changes subdomains, fallback routes and relay networks only if the file names them. Files from older
// builds and from billing systems lack them, and must not stop the mail that depends on them.

// routingColumns returns the optional account columns. They do not count toward AllFields, and an export writes them
// last, so that the other columns keep their positions.
func routingColumns() []column {
	return []column{
		{"fallback_route", func(r *Record) string { return r.Account.FallbackRoute.String() },
			func(r *Record, s string) (err error) { r.Account.FallbackRoute, err = nexthop.Parse(s); return err },
			func(dst, old *Account) { dst.FallbackRoute = old.FallbackRoute }},
		{"relay_networks", func(r *Record) string { return strings.Join(FormatRelayNetworks(r.Account.RelayNetworks), " ") },
			func(r *Record, s string) (err error) {
				r.Account.RelayNetworks, err = ParseRelayNetworks(splitList(s))
				return err
			},
			func(dst, old *Account) { dst.RelayNetworks = old.RelayNetworks }},
	}
}

// The bits of Record.routingFields, in the order of routingColumns.
const (
	routingFallback Fields = 1 << iota
	routingNetworks
)

// subdomainsMark follows the name of a domain that accepts subdomains, in the domains column.
const subdomainsMark = "+subdomains"

// cutDomainRouting splits an item of the domains column, "NAME[+subdomains][=ROUTE][|FALLBACK]". It returns the
// domain and the fields that the item specifies.
func cutDomainRouting(item string) (name string, d Domain, present Fields, err error) {
	item, fallback, hasFallback := strings.Cut(item, "|")
	name, route, hasRoute := strings.Cut(item, "=")
	name, d.Subdomains = strings.CutSuffix(strings.ToLower(name), subdomainsMark)
	if d.Route, err = nexthop.Parse(route); err == nil {
		d.FallbackRoute, err = nexthop.Parse(fallback)
	}
	if err != nil {
		err = fmt.Errorf("domain %s: %w", name, err)
	}
	return name, d, fieldRoute.when(hasRoute) | fieldFallback.when(hasFallback) | fieldSubdomains.when(d.Subdomains), err
}

// completeDomainRouting marks the subdomains and fallback routes of a CSV record's domains as specified if the file
// has all columns, as an export does.
func (r *Record) completeDomainRouting() {
	if r.Fields == AllFields() && r.routingFields == routingFallback|routingNetworks {
		for i := range r.domainFields {
			r.domainFields[i] |= fieldSubdomains | fieldFallback
		}
	}
}
