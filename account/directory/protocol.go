package directory

import (
	"slices"

	"bsmtpd/mail/nexthop"
)

// routingVersion is the first protocol version with subdomains, fallback routes and relay networks.
const routingVersion = 17

// NextHopVersion is the first protocol version with extended routes, RADIUS names and backup MX domains.
const NextHopVersion = 23

// The first protocol versions with the route options messages=N and connections=N.
const (
	messageLimitVersion    = 24
	connectionLimitVersion = 25
)

// descriptionVersion is the first protocol version with an account's name, reference and note.
const descriptionVersion = 26

func hasFormerHosts(r nexthop.Route) bool     { return r.FormerHosts != "" }
func hasMessageLimit(r nexthop.Route) bool    { return r.MaxMessages != 0 }
func hasConnectionLimit(r nexthop.Route) bool { return r.MaxConnections != 0 }

// anyRoute reports whether one of the account's own routes matches.
func (a *Account) anyRoute(matches func(nexthop.Route) bool) bool {
	return matches(a.Route) || matches(a.FallbackRoute)
}

// anyRoute reports whether one of the domain's own routes matches, including those of single addresses.
func (d *Domain) anyRoute(matches func(nexthop.Route) bool) bool {
	addressMatches := func(r AddressRoute) bool { return matches(r.Route) }
	return matches(d.Route) || matches(d.FallbackRoute) || slices.ContainsFunc(d.AddressRoutes, addressMatches)
}

// RequiredProtocol returns the protocol version that can decode the account, or 0 if version 23 can.
func (a *Account) RequiredProtocol() int {
	switch {
	case a.Name != "", a.Reference != "", a.Note != "":
		return descriptionVersion
	case a.anyRoute(hasFormerHosts):
		return RenumberVersion
	case a.WhenFull != "":
		return WhenFullVersion
	case a.OutageNotice != OutageDefault:
		return OutageVersion
	case a.anyRoute(hasConnectionLimit):
		return connectionLimitVersion
	case a.anyRoute(hasMessageLimit):
		return messageLimitVersion
	}
	return 0
}

// RequiredProtocol returns the protocol version that can decode the domain, or 0 if version 23 can.
func (d *Domain) RequiredProtocol() int {
	switch {
	case d.anyRoute(hasFormerHosts):
		return RenumberVersion
	case d.anyRoute(hasConnectionLimit):
		return connectionLimitVersion
	case d.anyRoute(hasMessageLimit):
		return messageLimitVersion
	}
	return 0
}
