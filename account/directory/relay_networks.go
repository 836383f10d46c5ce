package directory

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Limits on an account's relay networks. The prefix lengths keep a typing error from creating an open relay.
const (
	MaxRelayNetworks = 64
	minPublicBits4   = 16
	minPublicBits6   = 32
)

// internalRanges cannot be reached from the Internet, so a relay network inside one of them may have any size.
var internalRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("169.254.0.0/16"),
	netip.MustParsePrefix("fc00::/7"), netip.MustParsePrefix("fe80::/10"),
}

// ParseRelayNetwork parses and validates a network in CIDR notation, or a single IP address. The address may be in
// brackets, as in Postfix's mynetworks.
func ParseRelayNetwork(s string) (netip.Prefix, error) {
	text := strings.TrimSpace(s)
	if inner, ok := strings.CutPrefix(text, "["); ok && strings.Contains(inner, "]") {
		text = strings.Replace(inner, "]", "", 1)
	}
	n, err := netip.ParsePrefix(text)
	if a, addrErr := netip.ParseAddr(text); addrErr == nil && a.Zone() == "" {
		n, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("relay network %q is not an IP address or a network such as 192.0.2.0/24", s)
	}
	return checkRelayNetwork(n)
}

// ParseRelayNetworks calls ParseRelayNetwork for each item of a list.
func ParseRelayNetworks(list []string) (out []netip.Prefix, err error) {
	for _, s := range list {
		n, err := ParseRelayNetwork(s)
		if err != nil {
			return nil, err
		}
		out = append(out, n)
	}
	return out, nil
}

// FormatRelayNetworks returns the networks in CIDR notation, or nil if there are none.
func FormatRelayNetworks(networks []netip.Prefix) (out []string) {
	for _, n := range networks {
		out = append(out, n.String())
	}
	return out
}

func checkRelayNetwork(n netip.Prefix) (netip.Prefix, error) {
	if n.Addr().Is4In6() && n.Bits() >= 96 {
		n = netip.PrefixFrom(n.Addr().Unmap(), n.Bits()-96)
	}
	minBits := minPublicBits6
	if n.Addr().Is4() {
		minBits = minPublicBits4
	}
	internal := slices.ContainsFunc(internalRanges, func(r netip.Prefix) bool { return r.Contains(n.Addr()) && r.Bits() <= n.Bits() })
	switch {
	case n.IsValid() && !internal && n.Bits() < minBits:
		return n, fmt.Errorf("relay network %s is too large and would make this server an open relay; use /%d or a longer prefix for public addresses", n, minBits)
	case !n.IsValid() || n.Addr().IsUnspecified() || n.Addr().IsMulticast():
		return n, fmt.Errorf("relay network %s cannot contain mail clients", n)
	case n != n.Masked():
		return n, fmt.Errorf("relay network %s has host bits set; write %s for the network, or %s for one host", n, n.Masked(), n.Addr())
	}
	return n, nil
}

// CheckRelayNetworks validates an account's relay networks and returns them in stored form: sorted, and without
// those that lie inside another.
func CheckRelayNetworks(in []netip.Prefix) ([]netip.Prefix, error) {
	if len(in) > MaxRelayNetworks {
		return nil, fmt.Errorf("too many relay networks: %d (limit %d)", len(in), MaxRelayNetworks)
	}
	var sorted, out []netip.Prefix
	for _, n := range in {
		n, err := checkRelayNetwork(n)
		if err != nil {
			return nil, err
		}
		sorted = append(sorted, n)
	}
	slices.SortFunc(sorted, func(a, b netip.Prefix) int { return bytes.Compare(relayNetworkKey(a), relayNetworkKey(b)) })
	for _, n := range sorted {
		if len(out) == 0 || !out[len(out)-1].Overlaps(n) {
			out = append(out, n)
		}
	}
	return out, nil
}

// relayNetworkKey returns the index key of a network. Keys sort by address family, address and prefix length.
func relayNetworkKey(n netip.Prefix) []byte {
	key := append([]byte(relayNetworkPrefix), byte(n.Addr().BitLen()))
	return append(append(key, n.Addr().AsSlice()...), byte(n.Bits()))
}

// parseRelayNetworkKey reverses relayNetworkKey. It returns an invalid prefix if the key is malformed.
func parseRelayNetworkKey(key []byte) netip.Prefix {
	if len(key) < len(relayNetworkPrefix)+2 {
		return netip.Prefix{}
	}
	a, _ := netip.AddrFromSlice(key[len(relayNetworkPrefix)+1 : len(key)-1])
	return netip.PrefixFrom(a, int(key[len(key)-1]))
}

// RelayNetworkOf returns the relay network that contains an IP address, and its account. login is empty if there is
// none. Networks never overlap, so only the last one that starts at or before the address can contain it.
func (r Reader) RelayNetworkOf(a netip.Addr) (login mail.Login, network netip.Prefix, err error) {
	if a = a.WithZone("").Unmap(); !a.IsValid() {
		return "", netip.Prefix{}, nil
	}
	key, value, err := r.R.Last([]byte(relayNetworkPrefix), append(relayNetworkKey(netip.PrefixFrom(a, a.BitLen())), 0))
	if network = parseRelayNetworkKey(key); err != nil || !network.Contains(a) {
		return "", netip.Prefix{}, err
	}
	return mail.Login(value), network, nil
}
