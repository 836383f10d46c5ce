package directory

import "cmp"

// FallbackOf returns the route that is tried when the one from RouteOf is unreachable, or the zero Route if there
// is none. A domain with its own route does not use the account's fallback, which may not accept its mail. If the
// route requires TLS or a valid certificate, so does the fallback. a and d may be nil.
func FallbackOf(a *Account, d *Domain) Route {
	var fallback Route
	if d != nil {
		fallback = d.FallbackRoute
	}
	if a != nil && (d == nil || d.Route == Route{}) {
		fallback = cmp.Or(fallback, a.FallbackRoute)
	}
	route := RouteOf(a, d)
	fallback.Port = cmp.Or(fallback.Port, DefaultPort)
	if fallback.Host == "" || route.Host == "" || fallback.Host == route.Host && fallback.Port == route.Port {
		return Route{}
	}
	if route.TLS == TLSVerify || route.TLS == TLSRequire && fallback.TLS != TLSVerify {
		fallback.TLS = route.TLS
	}
	return fallback
}

// DropFormerFallback is like DropFormerRoute, for the fallback route.
func (d *Domain) DropFormerFallback(old *Domain) bool {
	if old == nil || old.Login == d.Login || d.FallbackRoute == (Route{}) || d.FallbackRoute != old.FallbackRoute {
		return false
	}
	d.FallbackRoute = Route{}
	return true
}
