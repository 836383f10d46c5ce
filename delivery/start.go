package delivery

import (
	"context"
	"sync/atomic"

	"bsmtpd/delivery/session"
	"bsmtpd/mail/smtpclient"
)

// localSession is a session that runs on this node, with the scheduler's state for it.
type localSession struct {
	*session.Session
	item   item
	turned *turned // nil unless the session uses an ATRN connection

	// Only the scheduler loop uses these.
	begun bool     // the claim has been granted or denied
	given []*given // requests from leaders that wait for the session to end
}

// start begins the session of a queue.
func (p *Pusher) start(hard context.Context, it item) *localSession {
	s := p.newSession(hard, it, nil)
	p.launch(s)
	return s
}

// newSession creates a session without starting it. t is nil unless the session uses an ATRN connection.
func (p *Pusher) newSession(hard context.Context, it item, t *turned) *localSession {
	set := p.conf.Load()
	deps := session.Deps{
		Node: p.Self.Node, Spool: p.Spool, Mailboxes: p.Mailboxes, Rows: p.Rows, Directory: p.Directory,
		Settings: p.Settings(), Now: p.Now, Stands: p.Stands, Touch: p.Touch, Stops: p.Stops,
		Slots: p.lobby, Crowded: &p.crowded, Started: p.starts,
		Replies: set.replies, Complaints: p.complaints, Learner: p.Learner, Saw: p.Saw, Blocked: p.Blocked,
		Board: p.Board, Log: p.Log, MailLog: p.MailLog, Metrics: p.metrics.session,
	}
	if set.Bandwidth > 0 {
		deps.Limiter = p.limiter
	}
	smtp := p.smtpClient(set)
	smtp.RouteGuards = p.Fences
	req := session.Request{Queue: it.Queue, Cause: it.Cause, Lanes: it.Lanes, Aside: it.Aside}
	if p.Exits != nil && set.Smarthost == "" && it.Queue.IsOutbound() {
		req.Exit = p.Exits(it.Queue.Domain())
	}
	if t != nil {
		req.ATRN = &t.ATRN
	}
	return &localSession{Session: session.New(hard, req, &set.session, smtp, deps), item: it, turned: t}
}

// smtpClient returns a client that uses the next source address in the rotation.
func (p *Pusher) smtpClient(set *setup) smtpclient.Client {
	return smtpclient.Client{Host: p.Host, Self: &p.Self.Identity, Sources: set.sources, OwnNetworks: set.own, Policies: p.Guide,
		SourceIndex: p.turns.next(), Rand: p.chance,
		ConnectTimeout: set.ConnectTimeout, GreetingTimeout: set.GreetingTimeout}
}

func (p *Pusher) launch(s *localSession) {
	p.sessions[s.item.Queue] = s
	p.wg.Go(func() {
		result := s.Run(p.reports)
		if s.turned != nil {
			close(s.turned.over)
		}
		p.ends <- result
	})
}

// turns counts sessions.
type turns struct{ n atomic.Uint64 }

func (t *turns) next() uint64 { return t.n.Add(1) - 1 }
