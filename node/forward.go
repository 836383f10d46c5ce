package node

import (
	"bsmtpd/delivery/forward"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// providerNames collects the provider's names that are configured outside the forwarding settings.
func providerNames(c *config.Config) forward.Names {
	names := forward.Names{DKIMDomain: c.Relay.Sign.Domain}
	for _, a := range c.Relay.Pool {
		if name, err := mail.ParseDomain(a.Name); err == nil {
			names.HELO = append(names.HELO, name)
		}
	}
	return names
}
