// Package housekeeping has the leader's periodic tasks that belong to no service. The Expire functions and
// [UsagePruner] delete expired records, [KeyRotator] rotates the cluster's secrets, and [RouteMarker] migrates old
// routes. Package node registers the tasks with delivery.Housekeeper.
package housekeeping

import (
	"context"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/cluster"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/command"
	"bsmtpd/spool/history"
)

// ExpireHistory deletes history records that are older than retention.
func ExpireHistory(ctx context.Context, cl *cluster.Node, retention time.Duration) error {
	if due, err := cl.History().HasExpired(cl.Now(), retention); err != nil || !due {
		return err
	}
	for c := (history.Expire{Retention: retention, Limit: history.MaxExpireBatch}); ; {
		result, err := command.Propose(ctx, cl, c)
		if err != nil || !result.More {
			return err
		}
		c.After = result.After
	}
}

// ExpireLists deletes expired allowlist and blocklist entries. If none has expired, it writes nothing to the Raft
// log.
func ExpireLists(ctx context.Context, cl *cluster.Node) error {
	for {
		due, err := cl.Lists().HasExpired(cl.Now())
		if err != nil || !due {
			return err
		}
		if result, err := command.Propose(ctx, cl, lists.Expire{Limit: lists.MaxBatch}); err != nil || !result.More {
			return err
		}
	}
}

// ExpireSessions deletes expired portal sessions.
func ExpireSessions(ctx context.Context, cl *cluster.Node) error {
	for {
		n, err := cl.ExpireSessions(ctx, users.Expire{Limit: users.MaxExpireBatch})
		if err != nil || n < users.MaxExpireBatch {
			return err
		}
	}
}
