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
	reloaded   atomic.Pointer[machine.Settings] // replaces Options.Settings; nil before the first reload
	isWithheld atomic.Bool                      // the last proposal omitted settings that need a finalized upgrade
}

// PutSettings replaces this node's configured settings, and replicates them. The node proposes them again whenever it
// becomes the leader. Settings that the previous release lacks take effect when the upgrade is finalized.
func (n *proposer) PutSettings(ctx context.Context, s machine.Settings) error {
	n.ownSettings.reloaded.Store(&s)
	return n.proposeSettings(ctx)
}

// proposeSettings replicates this node's configured settings if they differ from the cluster's.
func (n *proposer) proposeSettings(ctx context.Context) error {
	configured := *cmp.Or(n.ownSettings.reloaded.Load(), &n.opts.Settings)
	if configured == (machine.Settings{}) {
		return nil
	}
	current := n.Settings()
	next := configured
	if !n.allSupport(next) && n.allSupport(current) {
		next = next.ForPreviousRelease()
	}
	if next != current {
		if err := command.Do(ctx, n, next); err != nil {
			return err
		}
		if n.opts.OnSettings != nil {
			n.opts.OnSettings(current, next, n.Directory())
		}
	}
	n.ownSettings.isWithheld.Store(next != configured)
	return nil
}

// proposeWithheldSettings replicates the settings that have waited for the upgrade to be finalized. It logs a failure,
// and reports whether there was none.
func (n *proposer) proposeWithheldSettings(ctx context.Context) bool {
	if !n.ownSettings.isWithheld.Load() {
		return true
	}
	err := n.proposeSettings(ctx)
	if err != nil && ctx.Err() == nil {
		n.log.Info("cannot replicate this node's settings; retrying", "error", err)
	}
	return err == nil
}
