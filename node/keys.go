package node

import (
	"context"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/internal/keyring"
	"bsmtpd/mail"
)

// The keys that the cluster makes for itself: the leader looks whether one is old.

// renewKey is for the summary header of messages.
func (n *Node) renewKey(ctx context.Context) error {
	keys, err := n.cluster.Policy().Keys()
	return n.renew(keys, err, "filter key", func(c keyring.Put) error { _, err := command.Propose(ctx, n.cluster, policy.PutKey(c)); return err })
}

// renewForwardKey is for the senders of forwarded mail.
func (n *Node) renewForwardKey(ctx context.Context) error {
	keys, err := n.cluster.Relay().Keys()
	return n.renew(keys, err, "forward key", func(c keyring.Put) error { _, err := command.Propose(ctx, n.cluster, relay.PutKey(c)); return err })
}

// renew puts a new key in front of these if the newest is old.
func (n *Node) renew(keys []keyring.Key, err error, what string, put func(keyring.Put) error) error {
	after, due := keyring.Next(keys, n.cluster.Now())
	if err != nil || !due {
		return err
	}
	c := keyring.Put{Secret: make([]byte, 32), After: after}
	chance := n.opts.Host.Rand(what)
	for i := range c.Secret {
		c.Secret[i] = byte(chance.Uint32())
	}
	if err = put(c); mail.KindOf(err) == mail.Conflict { // another leader was there before, or a member does not know such keys yet
		return nil
	}
	return err
}
