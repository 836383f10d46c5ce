package smtpclient

import (
	"fmt"
	"net/netip"
	"slices"
)

// Mail to the world goes where anybody could bring it. Who forges a sender, or writes an
// MX record, must not make this server speak to machines that only it can reach.

// internalNetworks are networks that no mail server of the world is in. IPv4 in IPv6 is unpacked
// before they are asked.
var internalNetworks = mustParsePrefixes(
	"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12",
	"192.0.0.0/24", "192.168.0.0/16", "224.0.0.0/4", "240.0.0.0/4",
	"::/96",          // unspecified, loopback, IPv4 as it was once written
	"64:ff9b:1::/48", // a translator's own networks (RFC 8215)
	"fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8")

func mustParsePrefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// ParseNetworks reads a setting. Its errors begin with the key own_networks.
func ParseNetworks(list []string) ([]netip.Prefix, error) {
	var out []netip.Prefix
	for _, text := range list {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			a, aerr := netip.ParseAddr(text)
			if aerr != nil || a.Zone() != "" {
				return nil, fmt.Errorf("own_networks: %q is not a network; use a value such as 10.1.0.0/16", text)
			}
			p = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen())
		}
		out = append(out, p.Masked())
	}
	return out, nil
}

// inOwnNetworks reports whether an address is in a network of one's own.
func (c *Client) inOwnNetworks(a netip.Addr) bool {
	return inNetworks(a.Unmap().WithZone(""), c.OwnNetworks)
}

func inNetworks(a netip.Addr, list []netip.Prefix) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(a) })
}

// IsAllowedAddr reports whether an address is one of the world's, or in a network of one's own. Nothing
// else is dialled because a stranger says so.
func IsAllowedAddr(a netip.Addr, ownNetworks []netip.Prefix) bool {
	a = a.Unmap().WithZone("")
	if inNetworks(a, ownNetworks) {
		return true
	}
	if v4, ok := embeddedIPv4(a); ok {
		return IsAllowedAddr(v4, ownNetworks)
	}
	return a.IsValid() && !inNetworks(a, internalNetworks)
}

// embeddedIPv4 is the IPv4 address that one of NAT64 (RFC 6052) or 6to4 (RFC 3056) leads to.
func embeddedIPv4(a netip.Addr) (netip.Addr, bool) {
	b := a.As16()
	switch {
	case !a.Is6():
	case nat64.Contains(a):
		return netip.AddrFrom4([4]byte(b[12:16])), true
	case sixToFour.Contains(a):
		return netip.AddrFrom4([4]byte(b[2:6])), true
	}
	return netip.Addr{}, false
}

var (
	nat64     = netip.MustParsePrefix("64:ff9b::/96")
	sixToFour = netip.MustParsePrefix("2002::/16")
)

// filterAllowed leaves out the addresses of a host in the world to which no mail may go. Where
// none is left the mail waits: the operator may have forgotten a network of his own.
func (c *Client) filterAllowed(list []netip.Addr) ([]netip.Addr, error) {
	allowed := slices.DeleteFunc(slices.Clone(list), func(a netip.Addr) bool { return !IsAllowedAddr(a, c.OwnNetworks) })
	if len(allowed) == 0 {
		return nil, fmt.Errorf("address %s is not public; to allow outbound mail to it, add it to delivery.own_networks", list[0])
	}
	return allowed, nil
}
