package loginevents

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc3162"
	"layeh.com/radius/rfc4818"
	"layeh.com/radius/rfc6911"

	"bsmtpd/account/directory"
)

// routedNetworks returns the networks that the access server routes to the customer's line, at most
// directory.MaxNetworks. It omits malformed values, and default routes, which identify no customer.
func routedNetworks(p *radius.Packet) (networks []netip.Prefix) {
	for _, avp := range p.Attributes {
		var network netip.Prefix
		switch avp.Type {
		case rfc2865.FramedRoute_Type, rfc3162.FramedIPv6Route_Type:
			network = routeDestination(attributeText(avp.Attribute))
		case rfc2865.FramedIPNetmask_Type: // RFC 2865 section 5.9
			if a := framedAddress(p); a.Is4() {
				network = maskedNetwork(a, net.IPMask(avp.Attribute))
			}
		case rfc3162.FramedIPv6Prefix_Type, rfc4818.DelegatedIPv6Prefix_Type, rfc6911.RouteIPv6Information_Type:
			if n, err := radius.IPv6Prefix(avp.Attribute); err == nil {
				a, _ := netip.AddrFromSlice(n.IP)
				network = maskedNetwork(a, n.Mask)
			}
		}
		network = network.Masked()
		if network.Bits() > 0 && len(networks) < directory.MaxNetworks && !slices.Contains(networks, network) {
			networks = append(networks, network)
		}
	}
	return networks
}

// routeDestination returns the prefix at the start of a Framed-Route (RFC 2865 section 5.22) or Framed-IPv6-Route
// (RFC 3162 section 2.5). The result is invalid if there is none.
func routeDestination(route string) netip.Prefix {
	destination, rest, _ := strings.Cut(strings.TrimSpace(route), " ")
	a, err := netip.ParseAddr(destination)
	switch {
	case err != nil:
		network, _ := netip.ParsePrefix(destination)
		return network
	case a.IsUnspecified():
		return netip.Prefix{}
	case a.Is6():
		return netip.PrefixFrom(a, a.BitLen())
	}
	// Some access servers write a netmask in place of the gateway. Without either length, the address class decides.
	second, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	if mask := net.ParseIP(second).To4(); mask != nil && mask[0] == 255 {
		return maskedNetwork(a, net.IPMask(mask))
	}
	return maskedNetwork(a, net.IP(a.AsSlice()).DefaultMask())
}

// maskedNetwork returns the network of an address. The result is invalid if mask is not a netmask of its family.
func maskedNetwork(a netip.Addr, mask net.IPMask) netip.Prefix {
	ones, bits := mask.Size()
	if bits != a.BitLen() {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a, ones)
}
