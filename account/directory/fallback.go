package directory

import (
	"cmp"

	"bsmtpd/mail/nexthop"
)

// FallbackOf returns the route that is tried when the one from RouteOf is unreachable, or the zero Route if there
// is none. A domain with its own route does not use the account's fallback, which may not accept its mail. If the
// route requires TLS or authenticates its server, so does the fallback. a and d may be nil.
func FallbackOf(a *Account, d *Domain) nexthop.Route {
	var fallback nexthop.Route
	if d != nil {
		fallback = d.FallbackRoute
	}
	if a != nil && (d == nil || d.Route == nexthop.Route{}) {
		fallback = cmp.Or(fallback, a.FallbackRoute)
	}
	route := RouteOf(a, d)
	fallback = effectiveRoute(fallback)
	if fallback.Host == "" || route.Host == "" || fallback.Host == route.Host && fallback.Port == route.Port && fallback.Session == route.Session {
		return nexthop.Route{}
	}
	switch p := fallback.Policy(); {
	case route.AuthenticatesServer() && !fallback.AuthenticatesServer():
		fallback.TLS = nexthop.TLSVerify
	case route.Policy() == nexthop.TLSRequire && p != nexthop.TLSRequire && p != nexthop.TLSVerify:
		fallback.TLS = nexthop.TLSRequire
	}
	return fallback
}

// DropFormerFallback is like DropFormerRoute, for the fallback route.
func (d *Domain) DropFormerFallback(old *Domain) bool {
	if old == nil || old.Login == d.Login || !repeatsRoute(d.FallbackRoute, old.FallbackRoute) {
		return false
	}
	d.FallbackRoute = nexthop.Route{}
	return true
}
