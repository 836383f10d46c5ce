package delivery

import (
	"context"
	"sync"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A claim can outlive its session: the process died, the answer to the claim came too
// late, the end could not be recorded. Until its time is over nobody may push the queue,
// and that is long. So a leader that hears nothing of a session asks the node which of
// its queues it still pushes, and ends the claims of all others (Remote.Gone says what
// counts as an answer where there is none).

const (
	orphanQueryTimeout    = 10 * time.Second // that a node, and others in its place, are asked for
	maxQueuesPerQuery     = 1000             // queues in one question
	maxConcurrentReleases = 32               // claims that are ended at the same time
)

// queueClaim is a queue and the session that has it by the rows.
type queueClaim struct {
	queue spool.QueueName
	spool.ActiveClaim
}

// idleQuery asks a node's loop which of some queues it pushes.
type idleQuery struct {
	queues []spool.QueueName
	reply  chan []spool.QueueName // 1 deep
}

// IdleQueues gives those of some queues that this node does not push. What its name claimed
// before is of an earlier life, or of a session that has ended.
func (p *Pusher) IdleQueues(ctx context.Context, queues []spool.QueueName) ([]spool.QueueName, error) {
	stopped := p.stopped.Load()
	if stopped == nil {
		return queues, nil // it has begun no session yet
	}
	q := &idleQuery{queues, make(chan []spool.QueueName, 1)}
	select {
	case p.idleQueries <- q:
		return <-q.reply, nil
	case <-*stopped: // some may still end in peace
		return nil, mail.Fail(mail.Unavailable, "the node is stopping")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// handleIdleQuery answers a question.
func (p *Pusher) handleIdleQuery(q *idleQuery) {
	var out []spool.QueueName
	for _, name := range q.queues {
		if p.sessions[name] == nil {
			out = append(out, name)
		}
	}
	q.reply <- out
}

// startOrphanCheck asks a node what it still pushes of what it has claimed, and ends the other
// claims. One question at a time goes to each node.
func (p *Pusher) startOrphanCheck(node string, claims []queueClaim) {
	if p.remotes.querying[node] {
		return
	}
	p.remotes.querying[node] = true
	ctx, term := p.termCtx, p.term
	p.wg.Go(func() {
		p.releaseOrphans(ctx, node, claims)
		select {
		case p.remoteEvents <- remoteEvent{term: term, queriedNode: node}:
		case <-ctx.Done():
		}
	})
}

func (p *Pusher) releaseOrphans(ctx context.Context, node string, claims []queueClaim) {
	queues := make([]spool.QueueName, len(claims))
	byQueue := make(map[spool.QueueName]spool.ActiveClaim, len(claims))
	for i, c := range claims {
		queues[i], byQueue[c.queue] = c.queue, c.ActiveClaim
	}
	orphans, reason, err := p.findOrphans(ctx, node, queues)
	if err != nil {
		p.Log.Debug("cannot query active deliveries of node", "node", node, "error", err)
		return
	}
	sem := make(chan struct{}, maxConcurrentReleases)
	var wg sync.WaitGroup
	for _, q := range orphans {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			if err := p.releaseClaim(ctx, q, byQueue[q], "the delivery session on node "+node+" ended: "+reason); err != nil {
				p.Log.Warn("cannot release orphaned queue claim; will retry", "queue", q, "node", node, "error", err)
				return
			}
			p.metrics.orphans.Inc()
			p.Log.Info("released orphaned queue claim; retrying delivery", "queue", q, "node", node, "because", reason)
		})
	}
	wg.Wait()
}

func (p *Pusher) findOrphans(ctx context.Context, node string, queues []spool.QueueName) (orphans []spool.QueueName, reason string, err error) {
	ctx, cancel := context.WithTimeout(ctx, orphanQueryTimeout)
	defer cancel()
	switch {
	case node == p.Self.Node:
		orphans, err = p.IdleQueues(ctx, queues)
		return orphans, "it is no longer running", err
	case p.Remote == nil:
		return nil, "", mail.Fail(mail.Unavailable, "this node is not part of a cluster")
	}
	return p.Remote.FindOrphans(ctx, node, queues)
}

// releaseClaim ends a session's claim in its place, and makes the queue due. If it is not that
// session's any more nothing happens.
func (p *Pusher) releaseClaim(ctx context.Context, name spool.QueueName, c spool.ActiveClaim, reason string) error {
	ctx, cancel := context.WithTimeout(ctx, session.CallTimeout)
	defer cancel()
	_, err := p.Spool.Finish(ctx, spool.Finish{Queue: name, Session: c.Session, Outcome: spool.OutcomeExpired, Began: c.Since,
		Cause: c.Cause, LastSeenID: 1, Reason: reason})
	return err
}
