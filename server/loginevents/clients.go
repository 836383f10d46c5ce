package loginevents

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// client is a network of RADIUS clients and their shared secret.
type client struct {
	network netip.Prefix
	secret  []byte
}

// clients lists the configured RADIUS clients, most specific network first.
type clients []client

// newClients parses the configured clients, or the defaults if list is empty. It reports all errors together, each
// with its configuration key.
func newClients(list []Client) (clients, error) {
	if len(list) == 0 {
		list = defaultClients()
	}
	if len(list) > maxClients {
		return nil, fmt.Errorf("radius.clients: %d clients exceed the limit of %d; combine them into networks", len(list), maxClients)
	}
	var cs clients
	var errs []error
	seen := map[netip.Prefix]int{}
	for i, c := range list {
		add := func(key, format string, args ...any) {
			errs = append(errs, fmt.Errorf("radius.clients[%d].%s: %s", i, key, fmt.Sprintf(format, args...)))
		}
		network, err := parseNetwork(c.Network)
		if err != nil {
			add("network", "%v", err)
			continue
		}
		if first, dup := seen[network]; dup {
			add("network", "%s is already listed in clients[%d]", network, first)
		}
		seen[network] = i
		switch {
		case c.Secret == "":
			add("secret", "the secret of %s is empty; set secret or secret_file", network)
		case c.Secret == DefaultSecret && !isLoopback(network):
			add("secret", "the default secret is publicly known; choose another for %s, which is not a loopback address", network)
		}
		cs = append(cs, client{network, []byte(c.Secret)})
	}
	slices.SortStableFunc(cs, func(a, b client) int { return b.network.Bits() - a.network.Bits() })
	return cs, errors.Join(errs...)
}

func parseNetwork(s string) (netip.Prefix, error) {
	if !strings.Contains(s, "/") {
		a, err := netip.ParseAddr(s)
		if err != nil || a.Zone() != "" {
			return netip.Prefix{}, fmt.Errorf("%q is not an IP address or network; use a value such as 192.0.2.1 or 192.0.2.0/24", s)
		}
		a = a.Unmap()
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(s)
	if err != nil || p.Addr().Is4In6() {
		return netip.Prefix{}, fmt.Errorf("%q is not a network; use a value such as 192.0.2.0/24", s)
	}
	return p.Masked(), nil
}

// isLoopback reports whether p contains only loopback addresses.
func isLoopback(p netip.Prefix) bool {
	if p.Addr().Is4() {
		return p.Addr().IsLoopback() && p.Bits() >= 8
	}
	return p.Addr().IsLoopback() && p.IsSingleIP()
}

// find returns the most specific client that matches a, or nil.
func (cs clients) find(a netip.Addr) *client {
	a = a.Unmap().WithZone("")
	for i := range cs {
		if cs[i].network.Contains(a) {
			return &cs[i]
		}
	}
	return nil
}
