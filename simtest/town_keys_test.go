package simtest

import (
	"context"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/host"
)

// isEncrypted picks the worlds with encryption at rest.
func isEncrypted(seed uint64) bool { return seed%3 == 2 }

func (c *town) keyEvents() []event {
	if c.w.Config.Node.Encryption.KeyFile == "" {
		return nil
	}
	c.w.journal.excuse("cannot rewrite files for encryption at rest") // on a disk that is full or broken
	c.w.journal.excuse("encryption disabled")
	c.w.journal.excuse("the at-rest encryption key needs attention")
	c.w.journal.excuse("copy of the data keys")
	return []event{{6, c.exchangeKey}, {2, c.switchEncryption}}
}

// exchangeKey puts a new key before the others, and takes those away if the node says that it is done.
func (c *town) exchangeKey() {
	w, n := c.w, c.node()
	if n.down() || !n.encrypts() {
		return
	}
	d, key := n.life.disk, w.keyring.newKey()
	before, err := host.ReadFile(d.mem, keyFile, 1<<20)
	w.ok("read the key", err)
	w.keyring.saveKeys(d, key+string(before))
	w.fault("a key is exchanged")
	if d.fuse.Load() == 0 && c.rng.IntN(2) == 0 {
		w.fault("the power fails during an exchange")
		n.CrashAfter(1 + c.rng.IntN(1<<(3+c.rng.IntN(5))))
	}
	err = n.operate(func(ctx context.Context, a *client.Client) error {
		_, err := a.ExchangeKey(ctx)
		return err
	})
	if n.note("exchanges its key: %v", err); err == nil {
		w.keyring.saveKeys(d, key)
	}
}

// switchEncryption switches it off, or on again, at a node's next start.
func (c *town) switchEncryption() {
	if n := c.node(); n.encrypts() {
		c.w.fault("encryption is switched on or off")
		n.inClear = !n.inClear
	}
}

// rewritten says at the end that no exchange is stuck.
func (c *town) rewritten() {
	for _, n := range c.w.cluster.nodes {
		if n.encrypts() && !n.out && !n.down() {
			c.w.SleepUntil(30*time.Minute, n.name+" has rewritten its files", func() bool { return !n.life.node.Cluster().Encryption().Rewriting })
		}
	}
}
