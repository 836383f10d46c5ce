package simtest

import (
	"context"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/host"
)

// isEncrypted reports whether the run with this seed uses encryption at rest.
func isEncrypted(seed uint64) bool { return seed%3 == 2 }

func (sim *simulation) keyEvents() []weightedEvent {
	if sim.w.Config.Node.Encryption.KeyFile == "" {
		return nil
	}
	sim.w.journal.allowError("cannot rewrite files for encryption at rest") // if the disk is full or failing
	sim.w.journal.allowError("encryption disabled")
	sim.w.journal.allowError("the at-rest encryption key needs attention")
	sim.w.journal.allowError("copy of the data keys")
	return []weightedEvent{{6, sim.rotateKey}, {2, sim.toggleEncryption}}
}

// rotateKey prepends a new key to a random node's key file and requests a rotation. If the node reports success, it
// removes the old keys.
func (sim *simulation) rotateKey() {
	w, n := sim.w, sim.randomNode()
	if n.isDown() || !n.hasKey() {
		return
	}
	d, key := n.proc.disk, w.keyring.newKey()
	oldKeys, err := host.ReadFile(d.mem, keyFile, 1<<20)
	w.must("read the key", err)
	w.keyring.writeKeyFile(d, key+string(oldKeys))
	w.countFault("a key is exchanged")
	if d.failAtOp.Load() == 0 && sim.rng.IntN(2) == 0 {
		w.countFault("the power fails during an exchange")
		n.CrashAfter(1 + sim.rng.IntN(1<<(3+sim.rng.IntN(5))))
	}
	err = n.callAPI(func(ctx context.Context, a *client.Client) error {
		_, err := a.RotateKey(ctx)
		return err
	})
	if n.logEvent("exchanges its key: %v", err); err == nil {
		w.keyring.writeKeyFile(d, key)
	}
}

// toggleEncryption turns a random node's encryption off or back on, effective at its next start.
func (sim *simulation) toggleEncryption() {
	if n := sim.randomNode(); n.hasKey() {
		sim.w.countFault("encryption is switched on or off")
		n.encryptionOff = !n.encryptionOff
	}
}

// waitForReencryption verifies at the end of a run that no node's re-encryption is stuck.
func (sim *simulation) waitForReencryption() {
	for _, n := range sim.w.cluster.nodes {
		if n.hasKey() && !n.removed && !n.isDown() {
			sim.w.SleepUntil(30*time.Minute, n.name+" has rewritten its files", func() bool { return !n.proc.node.Cluster().Encryption().Rewriting })
		}
	}
}
