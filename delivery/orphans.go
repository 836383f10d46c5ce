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
	goneTime   = 10 * time.Second // that a node, and others in its place, are asked for
	askMost    = 1000             // queues in one question
	endsAtOnce = 32               // claims that are ended at the same time
)

// claimed is a queue and the session that has it by the rows.
type claimed struct {
	queue spool.QueueName
	spool.ActiveClaim
}

// question asks a node's loop which of some queues it pushes.
type question struct {
	queues []spool.QueueName
	answer chan []spool.QueueName // 1 deep
}

// Idle gives those of some queues that this node does not push. What its name claimed
// before is of an earlier life, or of a session that has ended.
func (p *Pusher) Idle(ctx context.Context, queues []spool.QueueName) ([]spool.QueueName, error) {
	door := p.door.Load()
	if door == nil {
		return queues, nil // it has begun no session yet
	}
	q := &question{queues, make(chan []spool.QueueName, 1)}
	select {
	case p.questions <- q:
		return <-q.answer, nil
	case <-*door: // some may still end in peace
		return nil, mail.Fail(mail.Unavailable, "the node is stopping")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// idle answers a question.
func (p *Pusher) idle(q *question) {
	var out []spool.QueueName
	for _, name := range q.queues {
		if p.sessions[name] == nil {
			out = append(out, name)
		}
	}
	q.answer <- out
}

// inquire asks a node what it still pushes of what it has claimed, and ends the other
// claims. One question at a time goes to each node.
func (p *Pusher) inquire(node string, claims []claimed) {
	if p.others.asked[node] {
		return
	}
	p.others.asked[node] = true
	ctx, term := p.calls, p.term
	p.wg.Go(func() {
		p.endOrphans(ctx, node, claims)
		select {
		case p.news <- news{term: term, asked: node}:
		case <-ctx.Done():
		}
	})
}

func (p *Pusher) endOrphans(ctx context.Context, node string, claims []claimed) {
	queues := make([]spool.QueueName, len(claims))
	by := make(map[spool.QueueName]spool.ActiveClaim, len(claims))
	for i, c := range claims {
		queues[i], by[c.queue] = c.queue, c.ActiveClaim
	}
	gone, why, err := p.gone(ctx, node, queues)
	if err != nil {
		p.Log.Debug("cannot query active deliveries of node", "node", node, "error", err)
		return
	}
	turn := make(chan struct{}, endsAtOnce)
	var wg sync.WaitGroup
	for _, q := range gone {
		turn <- struct{}{}
		wg.Go(func() {
			defer func() { <-turn }()
			if err := p.endClaim(ctx, q, by[q], "the delivery session on node "+node+" ended: "+why); err != nil {
				p.Log.Warn("cannot release orphaned queue claim; will retry", "queue", q, "node", node, "error", err)
				return
			}
			p.metrics.orphans.Inc()
			p.Log.Info("released orphaned queue claim; retrying delivery", "queue", q, "node", node, "because", why)
		})
	}
	wg.Wait()
}

func (p *Pusher) gone(ctx context.Context, node string, queues []spool.QueueName) (gone []spool.QueueName, why string, err error) {
	ctx, cancel := context.WithTimeout(ctx, goneTime)
	defer cancel()
	switch {
	case node == p.Self.Node:
		gone, err = p.Idle(ctx, queues)
		return gone, "it is no longer running", err
	case p.Remote == nil:
		return nil, "", mail.Fail(mail.Unavailable, "this node is not part of a cluster")
	}
	return p.Remote.Gone(ctx, node, queues)
}

// endClaim ends a session's claim in its place, and makes the queue due. If it is not that
// session's any more nothing happens.
func (p *Pusher) endClaim(ctx context.Context, name spool.QueueName, c spool.ActiveClaim, words string) error {
	ctx, cancel := context.WithTimeout(ctx, session.CallTimeout)
	defer cancel()
	_, err := p.Spool.Finish(ctx, spool.Finish{Queue: name, Session: c.Session, Outcome: spool.OutcomeExpired, Began: c.Since,
		Cause: c.Cause, LastSeenID: 1, Reason: words})
	return err
}
