package delivery

import (
	"context"
	"maps"
	"slices"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A claim can outlive its session if the process dies, the response to the claim arrives too late, or the end of
// the session cannot be recorded. Such an orphaned claim blocks delivery until it expires, which takes a long time.
// A leader that has lost track of a session therefore asks the claiming node which queues it is still delivering,
// and releases the other claims. See Remote.FindOrphans for nodes that do not respond.

const (
	orphanQueryTimeout    = 10 * time.Second // for querying a node, or other nodes about it
	maxQueuesPerQuery     = 1000
	maxConcurrentReleases = 32
)

// queueClaims holds the claims on queues, as stored in the replicated state.
type queueClaims map[spool.QueueName]spool.ActiveClaim

// IdleQueues returns the subset of queues that have no session on this node. An earlier claim by this node on such
// a queue is orphaned: its session has ended or the node has restarted.
func (sch *Scheduler) IdleQueues(ctx context.Context, queues []spool.QueueName) (idle []spool.QueueName, err error) {
	if sch.stopped.Load() == nil {
		return queues, nil // Run has not started, so there are no sessions
	}
	err = sch.call(ctx, func(context.Context) {
		awaitsSession := map[spool.QueueName]bool{}
		for req := range sch.atrnClaims.Range {
			awaitsSession[req.(*atrnRequest).queue] = true
		}
		for _, q := range queues {
			if sch.sessions[q] == nil && !awaitsSession[q] {
				idle = append(idle, q)
			}
		}
	})
	return idle, err
}

// startOrphanCheck asks a node, in the background, which of its claims still have a session, and releases the
// others. At most one check per node runs at a time.
func (sch *Scheduler) startOrphanCheck(node string, claims queueClaims) {
	if sch.remotes.querying[node] {
		return
	}
	sch.remotes.querying[node] = true
	sch.goInTerm(func(ctx context.Context, inLoop func(func())) {
		sch.releaseOrphans(ctx, node, claims)
		inLoop(func() { delete(sch.remotes.querying, node) })
	})
}

func (sch *Scheduler) releaseOrphans(ctx context.Context, node string, claims queueClaims) {
	orphans, reason, err := sch.findOrphans(ctx, node, slices.Sorted(maps.Keys(claims)))
	if err != nil {
		sch.Log.Debug("cannot query active deliveries of node", "node", node, "error", err)
		return
	}
	concurrent.ForEach(maxConcurrentReleases, slices.Values(orphans), func(q spool.QueueName) {
		if err := sch.releaseClaim(ctx, q, claims[q], "the delivery session on node "+node+" ended: "+reason); err != nil {
			sch.Log.Warn("cannot release orphaned queue claim; will retry", "queue", q, "node", node, "error", err)
			return
		}
		sch.metrics.orphans.Inc()
		sch.Log.Info("released orphaned queue claim; retrying delivery", "queue", q, "node", node, "because", reason)
	})
}

func (sch *Scheduler) findOrphans(ctx context.Context, node string, queues []spool.QueueName) (orphans []spool.QueueName, reason string, err error) {
	ctx, cancel := context.WithTimeout(ctx, orphanQueryTimeout)
	defer cancel()
	switch {
	case node == sch.Self.Node:
		orphans, err = sch.IdleQueues(ctx, queues)
		return orphans, "it is no longer running", err
	case sch.Remote == nil:
		return nil, "", mail.Fail(mail.Unavailable, "this node is not part of a cluster")
	}
	return sch.Remote.FindOrphans(ctx, node, queues)
}

// releaseClaim releases a claim on behalf of its session and makes the queue due. It has no effect if that session
// no longer holds the claim.
func (sch *Scheduler) releaseClaim(ctx context.Context, name spool.QueueName, c spool.ActiveClaim, reason string) error {
	_, err := session.Call(ctx, sch.Spool.Finish, spool.Finish{Queue: name, Session: c.Session, Outcome: spool.OutcomeExpired, Began: c.Since,
		Cause: c.Cause, LastSeenID: 1, Reason: reason})
	return err
}
