package smtpclient

import (
	"fmt"
	"net/netip"
	"slices"
)

// Outbound mail is restricted to public addresses. A forged sender or a malicious MX record must not make this
// server connect to hosts that only it can reach.

// internalNetworks are the networks that contain no public mail servers. IPv4 addresses embedded in IPv6 are
// extracted before matching.
var internalNetworks = mustParsePrefixes(
	"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12",
	"192.0.0.0/24", "192.168.0.0/16", "224.0.0.0/4", "240.0.0.0/4",
	"::/96",          // unspecified, loopback and deprecated IPv4-compatible addresses
	"64:ff9b:1::/48", // local-use IPv4/IPv6 translation prefix (RFC 8215)
	"fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8")

func mustParsePrefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// ParseOwnNetworks parses the own_networks setting. Its errors start with that key.
func ParseOwnNetworks(list []string) ([]netip.Prefix, error) {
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

// inOwnNetworks reports whether a is in c.OwnNetworks.
func (c *Client) inOwnNetworks(a netip.Addr) bool {
	return inNetworks(a.Unmap().WithZone(""), c.OwnNetworks)
}

func inNetworks(a netip.Addr, list []netip.Prefix) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(a) })
}

// IsAllowedAddr reports whether a is a public address or is in ownNetworks. No other address may be dialed on the
// basis of untrusted input.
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

// embeddedIPv4 returns the IPv4 address embedded in a NAT64 (RFC 6052) or 6to4 (RFC 3056) address.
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

// filterAllowed returns the addresses in list to which outbound mail may be sent. If there are none, its error only
// defers the mail, because the operator may have omitted a network from own_networks.
func (c *Client) filterAllowed(list []netip.Addr) ([]netip.Addr, error) {
	allowed := slices.DeleteFunc(slices.Clone(list), func(a netip.Addr) bool { return !IsAllowedAddr(a, c.OwnNetworks) })
	if len(allowed) == 0 {
		return nil, fmt.Errorf("address %s is not public; to allow outbound mail to it, add it to delivery.own_networks", list[0])
	}
	return allowed, nil
}
