package quickstart

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/host/setup"
	"bsmtpd/node/config"
)

// addresses holds the IP addresses of this node.
type addresses struct {
	named []netip.Addr // from --ip, or else the hostname's public addresses in DNS
	local []netip.Addr // of the network interfaces
}

// addresses detects the node's addresses on its first call, using c's resolver.
func (r *run) addresses(ctx context.Context, c *config.Config) addresses {
	if r.detected != nil {
		return *r.detected
	}
	r.detected = &addresses{named: r.ips, local: setup.InterfaceAddrs()}
	if len(r.ips) == 0 {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		addrs, _, _ := c.Delivery.WithResolver(r.app.Host).DNS.Addrs(ctx, r.hostname) // a new name does not resolve yet
		r.detected.named = filter(addrs, isPublic)
	}
	if len(r.detected.public()) == 0 {
		r.detected.named = c.Delivery.PublicAddresses
	}
	return *r.detected
}

// isPublic reports whether an address is reachable from the internet. RFC 6598 defines the range for carrier-grade NAT.
func isPublic(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(a)
}

func filter(addrs []netip.Addr, keep func(netip.Addr) bool) (kept []netip.Addr) {
	for _, a := range addrs {
		if a = a.Unmap(); keep(a) && !slices.Contains(kept, a) {
			kept = append(kept, a)
		}
	}
	return kept
}

// public returns the addresses for the A and PTR records. The result may be empty behind NAT.
func (a addresses) public() []netip.Addr {
	if len(a.named) > 0 {
		return a.named
	}
	return filter(a.local, isPublic)
}

// setting returns the setting that declares the node's source IPs. The value is empty if they are unknown.
//
// A bound address may not reach private networks, disables an address family that has none, and stops all delivery when
// the machine loses it. Addresses are therefore bound only to choose among several public ones.
func (a addresses) setting() (key, value string) {
	key = "delivery.public_addresses"
	v4, v6 := filter(filter(a.local, isPublic), netip.Addr.Is4), filter(filter(a.local, isPublic), netip.Addr.Is6)
	named4 := filter(filter(a.named, netip.Addr.Is4), netip.Addr.IsGlobalUnicast)
	behindNAT := len(v4) == 0 && (len(named4) > 0 || slices.ContainsFunc(a.local, netip.Addr.Is4))
	switch {
	case behindNAT && len(named4) == 0:
		return key, ""
	case behindNAT:
		return key, strings.Join(formatAddrs(append(named4, v6...)), ",")
	}
	var chosen []netip.Addr
	for _, family := range [][]netip.Addr{v4, v6} {
		if len(family) > 1 { // those without the name may be temporary, or move between machines
			key = "delivery.source_addresses"
			if family = filter(a.named, func(ip netip.Addr) bool { return slices.Contains(family, ip) }); len(family) == 0 {
				return key, ""
			}
		}
		chosen = append(chosen, family...)
	}
	return key, strings.Join(formatAddrs(chosen), ",")
}

// sourceIPs returns the configured source IPs as other servers see them.
func sourceIPs(c *config.Config) []string {
	if len(c.Delivery.PublicAddresses) > 0 {
		return formatAddrs(c.Delivery.PublicAddresses)
	}
	return c.Delivery.SourceAddresses
}

func formatAddrs(addrs []netip.Addr) (texts []string) {
	for _, a := range addrs {
		texts = append(texts, a.String())
	}
	return texts
}

// warnOfSources warns if the source IPs are not configured, or leave the machine's IPv6 unused.
func (r *run) warnOfSources(c *config.Config, a addresses) {
	const need = `"bsmtpd account advice" and "bsmtpd spf show" need this node's source IPs`
	key, value := a.setting()
	switch configured := strings.Join(c.Delivery.SourceAddresses, ","); {
	case len(c.Delivery.PublicAddresses) > 0:
		if slices.ContainsFunc(r.ips, func(ip netip.Addr) bool { return !slices.Contains(c.Delivery.PublicAddresses, ip) }) {
			r.warn("--ip differs from delivery.public_addresses; if mail leaves from that address, change the setting in %s", r.configFile)
		}
	case configured == "" && value != "":
		r.warn("%s; set %s to [%s] in %s", need, key, value, r.configFile)
	case configured == "":
		r.warn("%s, which cannot be detected; in %s, set delivery.source_addresses, or delivery.public_addresses behind NAT", need, r.configFile)
	case !strings.Contains(configured, ":") && slices.ContainsFunc(a.local, netip.Addr.Is6):
		r.warn("mail is delivered only over IPv4; to use IPv6 too, add a fixed address with AAAA and PTR records to delivery.source_addresses")
	}
}
