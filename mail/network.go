package mail

import (
	"fmt"
	"net/netip"
)

// ParseNetworks parses a configured list of IP addresses and CIDR networks.
func ParseNetworks(list []string) (out []netip.Prefix, err error) {
	for _, s := range list {
		p, perr := netip.ParsePrefix(s)
		if a, aerr := netip.ParseAddr(s); aerr == nil {
			p, perr = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()), nil
		}
		if perr != nil {
			return nil, fmt.Errorf("%q is not an IP address or network; use a value such as 192.0.2.1 or 192.0.2.0/24", s)
		}
		out = append(out, p.Masked())
	}
	return out, nil
}

// Network returns the IPv4 /24 or IPv6 /64 that contains a.
func Network(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	bits := 64
	if a.Is4() {
		bits = 24
	}
	p, _ := a.Prefix(bits) // the zero Addr yields the zero Prefix
	return p
}
