package directory

import "bsmtpd/mail/nexthop"

// RouteOf returns the effective route for a domain of an account: the domain's route, else the account's, else the
// first fixed address on port 25. d may be nil. The zero Route means that there is nowhere to push.
func RouteOf(a *Account, d *Domain) nexthop.Route {
	var r nexthop.Route
	switch {
	case d != nil && d.Route != nexthop.Route{}:
		r = d.Route
	case a == nil:
		return nexthop.Route{}
	case a.Route != nexthop.Route{}:
		r = a.Route
	case len(a.Addresses) > 0:
		r = nexthop.Route{Host: a.Addresses[0].String()}
	default:
		return nexthop.Route{}
	}
	return r.WithPort()
}

// DropFormerRoute clears d's route if d moves to another account and still has the route it had in old,
// because that route leads to the former owner's server. It reports whether it did. old may be nil.
func (d *Domain) DropFormerRoute(old *Domain) bool {
	if old == nil || old.Login == d.Login || d.Route == (nexthop.Route{}) || d.Route.KeepPassword(old.Route) != old.Route {
		return false
	}
	d.Route = nexthop.Route{}
	return true
}
