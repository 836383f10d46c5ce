package forward

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// MXChecker verifies that the MX records of the SRS domain point to this cluster, so that bounces of forwarded mail
// can be returned to the original sender.
type MXChecker struct {
	Hostname  string
	Domain    func() mail.Domain // returns the SRS domain
	Relay     relay.Reader
	Directory directory.Reader
	DNS       host.DNS

	hosts   atomic.Pointer[[]string]
	warning atomic.Pointer[string] // nil if no problem is known
}

// SetHosts sets the cluster's MX hostnames (api.mx_hosts). It must be called before Check.
func (c *MXChecker) SetHosts(hosts []string) { c.hosts.Store(&hosts) }

// Warnings returns the problem that the last conclusive check found, if any.
func (c *MXChecker) Warnings() []string {
	if w := c.warning.Load(); w != nil {
		return []string{*w}
	}
	return nil
}

// mxLookupTimeout limits the MX lookup for the SRS domain.
const mxLookupTimeout = 20 * time.Second

// Check verifies that mail for the SRS domain arrives at this cluster, and updates the warning.
func (c *MXChecker) Check(ctx context.Context) error {
	hasForwards, err := c.Relay.HasForwards()
	if err != nil || !hasForwards {
		c.warning.Store(nil)
		return err
	}
	domain := c.Domain()
	warn := func(format string, args ...any) {
		warning := fmt.Sprintf("bounces of forwarded mail cannot be returned to the sender: "+format+
			"; fix this, or set relay.srs_domain to a domain whose MX records point here", args...)
		c.warning.Store(&warning)
	}
	if hosted, err := c.Directory.Domain(domain); err != nil || hosted != nil {
		if err == nil {
			warn("%s belongs to account %s", domain, hosted.Login)
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, mxLookupTimeout)
	defer cancel()
	records, _, err := c.DNS.MX(ctx, string(domain))
	mxHosts := append(slices.Clone(*c.hosts.Load()), c.Hostname)
	pointsHere := slices.ContainsFunc(records, func(r *net.MX) bool {
		name := strings.TrimSuffix(r.Host, ".")
		return slices.ContainsFunc(mxHosts, func(h string) bool { return strings.EqualFold(strings.TrimSuffix(h, "."), name) })
	})
	isImplicitMX := len(records) == 0 && strings.EqualFold(string(domain), c.Hostname) // RFC 5321 section 5.1
	switch {
	case err != nil && !host.IsNotFound(err): // inconclusive; keep the previous result
	case pointsHere, isImplicitMX:
		c.warning.Store(nil)
	case len(records) == 0:
		warn("%s has no MX record", domain)
	default:
		warn("the MX records of %s do not point to %s (api.mx_hosts)", domain, strings.Join(mxHosts, " or "))
	}
	return nil
}
