package endpoint

import (
	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
)

// AddressRoutes returns a domain's address routes for a response, without their passwords.
func AddressRoutes(d *directory.Domain) (out []wire.AddressRoute) {
	for _, r := range d.AddressRoutes {
		out = append(out, wire.AddressRoute{Addresses: r.Addresses, Route: r.Route.String()})
	}
	return out
}
