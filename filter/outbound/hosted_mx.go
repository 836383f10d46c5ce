package outbound

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxCheckedMX is the number of MX records above which a domain's mail stays local without further lookups.
const maxCheckedMX = 20

// The results of lookupMXLocation.
const (
	mxHere      = ""
	mxElsewhere = "elsewhere"
)

// FollowsMX reports whether mail for an address in a hosted domain is outbound mail, because the domain's MX hosts are
// not this cluster's. That never applies to the sender's own domains, or to a provider address that exists here.
// sender is an account or user mailbox, and may be empty. If anything cannot be determined in time, the result is false.
func (c *Checker) FollowsMX(ctx context.Context, sender mail.Login, res *recipient.Result) bool {
	isProviderAddress := res.Kind == directory.Mailbox && res.Accepts(res.Address)
	if res.Kind == directory.Unknown || res.ForPostmaster || isProviderAddress {
		return false
	}
	if res.Kind == directory.Customer {
		customer, err := c.deps.Directory.Customer(sender)
		if err != nil || customer == res.Account.Login {
			return false
		}
	}
	protocol, err := c.deps.Protocol()
	if err != nil || protocol < spool.FollowMXVersion {
		return false
	}
	domain := res.Address.Domain()
	location, _ := c.dns.lookup(ctx, "hosted "+string(domain), func(ctx context.Context) (string, time.Duration) {
		return c.lookupMXLocation(ctx, domain)
	})
	return location == mxElsewhere
}

// lookupMXLocation returns mxElsewhere if a domain has an MX host with an address, and none with one of this cluster's
// names or addresses. The TTL for dnsCache is short, because the domain may be moving.
func (c *Checker) lookupMXLocation(ctx context.Context, domain mail.Domain) (string, time.Duration) {
	records, _, err := c.deps.Host.DNS.MX(ctx, string(domain))
	if err != nil && !host.IsNotFound(err) {
		return mxHere, 0
	}
	var names []string
	for _, r := range records {
		if name := strings.TrimSuffix(r.Host, "."); name != "" { // a null MX names no host
			names = append(names, name)
		}
	}
	if len(names) == 0 || len(names) > maxCheckedMX || slices.ContainsFunc(names, c.isOwnName) {
		return mxHere, negativeTTL
	}
	own, err := c.deps.OwnAddresses(ctx)
	if err != nil {
		return mxHere, 0
	}
	location := mxHere
	for _, name := range names {
		addrs, err := c.resolveMXHost(ctx, name)
		if err != nil && !host.IsNotFound(err) {
			return mxHere, 0
		}
		for _, a := range addrs {
			if slices.Contains(own, a.Unmap()) {
				return mxHere, negativeTTL
			}
			location = mxElsewhere
		}
	}
	return location, negativeTTL
}

// isOwnName reports whether name is this node's hostname or one of the cluster's MX hosts.
func (c *Checker) isOwnName(name string) bool {
	isName := func(own string) bool { return strings.EqualFold(strings.TrimSuffix(own, "."), name) }
	return isName(c.deps.Hostname) || slices.ContainsFunc(c.deps.MXHosts(), isName)
}

// resolveMXHost returns the addresses of an MX host. Like delivery, it accepts an IP address in place of a name.
func (c *Checker) resolveMXHost(ctx context.Context, name string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, _, err := c.deps.Host.DNS.Addrs(ctx, name)
	return addrs, err
}
