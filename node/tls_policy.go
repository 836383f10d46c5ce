package node

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/node/config"
)

// tlsPolicyConfig returns the TLS policy settings for outbound mail.
func tlsPolicyConfig(c *config.Config) resolver.Config {
	networks, _ := smtpclient.ParseOwnNetworks(c.Delivery.OwnNetworks) // already validated with the configuration
	return resolver.Config{AlwaysTLS: c.Delivery.AlwaysTLS, OwnNetworks: networks, Contact: mail.Address(c.Delivery.TLSReports)}
}

// hasSmarthost reports whether all outbound mail is sent through a smarthost.
func (n *Node) hasSmarthost() bool {
	if p := n.scheduler.Load(); p != nil {
		return p.RelaysAll()
	}
	return n.opts.Config.Delivery.RelaysAll()
}
