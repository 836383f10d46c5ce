package node

import (
	"context"

	"bsmtpd/cluster"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/command"
)

// expireLists removes entries about senders and clients that have ended. An idle node writes
// nothing to its log for it.
func expireLists(ctx context.Context, cl *cluster.Node) error {
	for {
		due, err := cl.Lists().Expirable(cl.Now())
		if err != nil || !due {
			return err
		}
		if done, err := command.Propose(ctx, cl, lists.Expire{Limit: lists.MaxBatch}); err != nil || !done.More {
			return err
		}
	}
}
