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

// sources returns the value for delivery.source_addresses, or "" if no value is safe. The server binds these
// addresses, so they must be its own, and it does not use an address family that has none.
func (a addresses) sources() string {
	own := filter(a.public(), func(ip netip.Addr) bool { return slices.Contains(a.local, ip) })
	family := func(is func(netip.Addr) bool) []netip.Addr {
		if addrs := filter(own, is); len(addrs) == 1 || len(a.named) > 0 {
			return addrs
		}
		return nil // some of them may be temporary, or move between machines
	}
	v4 := family(netip.Addr.Is4)
	if len(v4) == 0 && slices.ContainsFunc(a.local, netip.Addr.Is4) {
		return ""
	}
	return strings.Join(formatAddrs(append(v4, family(netip.Addr.Is6)...)), ",")
}

// setting returns the setting that declares the node's source IPs. The value is empty if they are unknown. A machine
// with a public IPv4 address is not behind NAT, even if its hostname still has the address of another server.
func (a addresses) setting() (key, value string) {
	own := filter(a.local, isPublic)
	if a.sources() != "" || slices.ContainsFunc(own, netip.Addr.Is4) || !slices.ContainsFunc(a.named, netip.Addr.Is4) {
		return "delivery.source_addresses", a.sources()
	}
	return "delivery.public_addresses", strings.Join(formatAddrs(filter(slices.Concat(a.named, own), netip.Addr.IsGlobalUnicast)), ",")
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
	case configured == "" && value != "":
		r.warn("%s; set %s to [%s] in %s", need, key, value, r.configFile)
	case configured == "":
		r.warn("%s, which cannot be detected; in %s, set delivery.source_addresses, or delivery.public_addresses behind NAT", need, r.configFile)
	case !strings.Contains(configured, ":") && slices.ContainsFunc(filter(a.local, isPublic), netip.Addr.Is6):
		r.warn("mail is delivered only over IPv4; to use IPv6 too, add a fixed address with AAAA and PTR records to delivery.source_addresses")
	}
}
