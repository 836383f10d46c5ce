package accounts

import (
	"context"
	"fmt"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// addressRoutesFromWire parses address routes. directory.CheckDomain validates them.
func addressRoutesFromWire(in []wire.AddressRoute) (out []directory.AddressRoute, err error) {
	for _, w := range in {
		var r directory.AddressRoute
		if r.Route, err = nexthop.Parse(w.Route); err != nil {
			return nil, err
		}
		r.Route.Password = w.RoutePassword
		for _, s := range w.Addresses {
			if s = strings.TrimSpace(s); strings.Contains(s, "@") {
				s = idn.AddressToASCII(s)
			}
			r.Addresses = append(r.Addresses, s)
		}
		out = append(out, r)
	}
	return out, nil
}

// PatchAddressRoutes applies wire.DomainPatch.SetAddressRoutes to d, with the caller as the setter of the routes.
func PatchAddressRoutes(ctx context.Context, d *directory.Domain, changes []wire.AddressRoute) error {
	routes, err := addressRoutesFromWire(changes)
	for i := 0; i < len(routes) && err == nil; i++ {
		routes[i].SetBy = topology.RouteSetter(ctx, true)
		err = d.SetAddressRoute(routes[i])
	}
	if err != nil {
		return endpoint.Invalid(err)
	}
	return nil
}

// dropFormerAddressRoutes is like dropFormerRoute, for the address routes.
func dropFormerAddressRoutes(d, old *directory.Domain) string {
	if !d.DropFormerAddressRoutes(old) {
		return ""
	}
	return fmt.Sprintf("domain %s no longer has the routes for single addresses of its former owner %s; to set one: bsmtpd domain route add ADDRESS --to ROUTE", d.Name, old.Login)
}

// addressPasswordWarning is like passwordWarning, for the address routes.
func addressPasswordWarning(d *directory.Domain) (warning string) {
	for _, r := range d.AddressRoutes {
		if r.Route.User != "" && r.Route.Password == "" {
			warning = joinNotes(warning, fmt.Sprintf("the route of %s@%s has a user name but no password, so its mail waits; to set one: "+
				"bsmtpd domain route add %[1]s@%[2]s --to %[3]s --route-password-file FILE", r.Addresses[0], d.Name, r.Route))
		}
	}
	return warning
}
