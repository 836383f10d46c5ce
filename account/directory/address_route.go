package directory

import (
	"slices"

	"bsmtpd/mail/nexthop"
)

// AddressRoute sends the mail for some addresses of a domain to a server of their own (split delivery).
type AddressRoute struct {
	Addresses []string      `cbor:"1,keyasint" json:"addresses"` // lowercase local parts, sorted
	Route     nexthop.Route `cbor:"2,keyasint" json:"route"`
}

// AddressRoute returns the route of exactly this lowercase local part, or nil. Reader.Lookup also handles tags.
func (d *Domain) AddressRoute(local string) *AddressRoute {
	for i := range d.AddressRoutes {
		if _, found := slices.BinarySearch(d.AddressRoutes[i].Addresses, local); found {
			return &d.AddressRoutes[i]
		}
	}
	return nil
}
