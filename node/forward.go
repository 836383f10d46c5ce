package node

import (
	"context"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/forward"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// providerNames collects the provider's names that are configured outside the forwarding settings.
func providerNames(c *config.Config) forward.Names {
	names := forward.Names{DKIMDomain: c.Relay.DKIM.Domain}
	for _, a := range c.Relay.Pool {
		if name, err := mail.ParseDomain(a.Name); err == nil {
			names.HELO = append(names.HELO, name)
		}
	}
	return names
}

// postmasterTimeout limits the creation of the fallback account for the postmaster's mail.
const postmasterTimeout = 10 * time.Second

// postmasterAccount returns that account, for mail that originates on this server.
func (n *Node) postmasterAccount() (*directory.Account, error) {
	ctx, cancel := context.WithTimeout(context.Background(), postmasterTimeout)
	defer cancel()
	a, err := n.postmaster.EnsureAccount(ctx)
	if err != nil {
		return nil, &mail.Error{Kind: mail.Unavailable, Err: err}
	}
	return a, nil
}
