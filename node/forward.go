package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/forward"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// providerNames collects the provider's names that are configured outside the forwarding settings.
func providerNames(c *config.Config) forward.Names {
	names := forward.Names{Sign: c.Relay.Sign.Domain}
	for _, a := range c.Relay.Pool {
		if name, err := mail.ParseDomain(a.Name); err == nil {
			names.HELO = append(names.HELO, name)
		}
	}
	return names
}

// comesBack knows whether notifications about forwarded mail find back.
type comesBack struct {
	hosts atomic.Pointer[[]string] // api.mx_hosts
	not   atomic.Pointer[string]   // why they do not; nil: they do, or nobody knows
}

// mxTime is for the question where they go.
const mxTime = 20 * time.Second

// checkForwardDomain looks whether the domain in the senders of forwarded mail leads here.
func (n *Node) checkForwardDomain(ctx context.Context) error {
	some, err := n.cluster.Relay().HasForwards()
	if err != nil || !some {
		n.findBack.not.Store(nil)
		return err
	}
	domain := n.forward.Domain()
	not := func(format string, args ...any) {
		text := fmt.Sprintf("bounces of forwarded mail cannot be returned to the sender: "+format+
			"; fix this, or set relay.srs_domain to a domain whose MX records point here", args...)
		n.findBack.not.Store(&text)
	}
	if d, err := n.cluster.Directory().Domain(domain); err != nil || d != nil {
		if err == nil {
			not("%s belongs to account %s", domain, d.Login)
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, mxTime)
	defer cancel()
	records, _, err := n.opts.Host.DNS.MX(ctx, string(domain))
	switch ours := append(slices.Clone(*n.findBack.hosts.Load()), n.hostname); {
	case err != nil && !host.IsNotFound(err): // nobody knows now
	case len(records) == 0 && strings.EqualFold(string(domain), n.hostname): // then its address counts (RFC 5321 section 5.1)
		n.findBack.not.Store(nil)
	case len(records) == 0:
		not("%s has no MX record", domain)
	default:
		for _, r := range records {
			name := strings.TrimSuffix(r.Host, ".")
			if slices.ContainsFunc(ours, func(h string) bool { return strings.EqualFold(strings.TrimSuffix(h, "."), name) }) {
				n.findBack.not.Store(nil)
				return nil
			}
		}
		not("the MX records of %s do not point to %s (api.mx_hosts)", domain, strings.Join(ours, " or "))
	}
	return nil
}
