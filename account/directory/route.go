package directory

import (
	"fmt"
	"hash/fnv"

	"bsmtpd/mail/nexthop"
)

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
	return effectiveRoute(r)
}

// DropFormerRoute clears d's route if d moves to another account and still has the route it had in old,
// because that route leads to the former owner's server. It reports whether it did. old may be nil.
func (d *Domain) DropFormerRoute(old *Domain) bool {
	if old == nil || old.Login == d.Login || !repeatsRoute(d.Route, old.Route) {
		return false
	}
	d.Route = nexthop.Route{}
	return true
}

// RouteID identifies the route of a domain, or its address route r, in a spool.RouteState. d and r may be nil.
func RouteID(a *Account, d *Domain, r *AddressRoute) uint64 {
	d = d.Via(r)
	return HashRoute(RouteOf(a, d), FallbackOf(a, d), IsCustomerRoute(a, d), r != nil)
}

// HashRoute returns the RouteID for the parts of a route.
func HashRoute(route, fallback nexthop.Route, byCustomer, ofAddress bool) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, route, fallback, byCustomer, ofAddress)
	if route.IsStale() {
		fmt.Fprint(h, "stale")
	}
	return h.Sum64()
}

// HasOneMailbox reports whether all mail for a domain is stored in its account's mailbox, whatever the address.
func (r Reader) HasOneMailbox(d *Domain) (bool, error) {
	if d == nil || d.IsPushed() || len(d.AddressRoutes) > 0 {
		return false, nil
	}
	mailboxes, err := r.MailboxLogins(d.Login)
	return len(mailboxes) == 0, err
}
