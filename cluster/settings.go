package cluster

import (
	"cmp"
	"context"
	"sync/atomic"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
)

// ownSettings holds this node's configured values of the replicated settings.
type ownSettings struct {
	reloaded    atomic.Pointer[machine.Settings] // replaces Options.Settings; nil before the first reload
	hasWithheld atomic.Bool                      // a proposal has omitted settings that wait for an upgrade
}

// PutSettings replaces this node's configured settings, and replicates them. The node proposes them again whenever it
// becomes the leader. Settings that the previous release lacks take effect when the upgrade is finalized.
func (n *proposer) PutSettings(ctx context.Context, s machine.Settings) error {
	n.ownSettings.reloaded.Store(&s)
	return n.proposeSettings(ctx)
}

// proposeSettings replicates this node's configured settings if they differ from the cluster's.
func (n *proposer) proposeSettings(ctx context.Context) error {
	for {
		reloaded := n.ownSettings.reloaded.Load()
		if err := n.replicateSettings(ctx, *cmp.Or(reloaded, &n.opts.Settings)); err != nil {
			return err
		}
		if reloaded == n.ownSettings.reloaded.Load() { // otherwise this proposal may have undone that of a reload
			return nil
		}
	}
}

// replicateSettings proposes as much of the configured settings as all members support.
func (n *proposer) replicateSettings(ctx context.Context, configured machine.Settings) error {
	if configured == (machine.Settings{}) {
		return nil
	}
	protocol, err := n.CommonProtocol()
	if err != nil {
		return err
	}
	if protocol < machine.PreviousProtocol { // AwaitUpgrade proposes them
		n.ownSettings.hasWithheld.Store(true)
		return nil
	}
	current := n.Settings()
	next := configured
	if !n.allSupport(next) && n.allSupport(current) {
		next = next.ForProtocol(protocol)
		n.ownSettings.hasWithheld.Store(true)
	}
	if next == current {
		return nil
	}
	return command.Do(ctx, n, next)
}

// proposeWithheldSettings replicates the settings that have waited for the upgrade to be finalized. It logs a failure,
// and reports whether there was none.
func (n *proposer) proposeWithheldSettings(ctx context.Context) bool {
	if !n.ownSettings.hasWithheld.Load() {
		return true
	}
	err := n.proposeSettings(ctx)
	if err != nil && ctx.Err() == nil {
		n.log.Info("cannot replicate this node's settings; retrying", "error", err)
	}
	return err == nil
}
