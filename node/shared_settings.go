package node

import "bsmtpd/node/config"

// advertiseSettings sets the values that this node reports to the others for comparison. The API server must have
// loaded the tokens of c.
func (n *Node) advertiseSettings(c *config.Config) {
	shared := c.Shared(n.api.TokenIDs())
	n.sharedSettings.Store(&shared)
}

// advertisedSettings implements cluster.Options.SharedSettings. It returns nil early in startup.
func (n *Node) advertisedSettings(all bool) map[string]string {
	switch shared := n.sharedSettings.Load(); {
	case shared == nil:
		return nil
	case all:
		return *shared
	default:
		return shared.Published()
	}
}
