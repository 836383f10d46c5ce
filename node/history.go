package node

import (
	"context"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/internal/command"
	"bsmtpd/spool/history"
)

// expireHistory drops what is older than it is to be kept.
func expireHistory(ctx context.Context, cl *cluster.Node, life time.Duration) error {
	if due, err := cl.History().Expirable(cl.Now(), life); err != nil || !due {
		return err
	}
	for c := (history.Expire{Life: life, Limit: history.MaxExpired}); ; {
		done, err := command.Propose(ctx, cl, c)
		if err != nil || !done.More {
			return err
		}
		c.After = done.After
	}
}
