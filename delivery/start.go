package delivery

import (
	"context"
	"net/netip"

	"bsmtpd/mail/smtpclient"
)

// start begins the session of a queue.
func (p *Pusher) start(hard context.Context, it item) *session {
	s := p.session(hard, it)
	p.launch(s)
	return s
}

// session makes it, and does not let it begin.
func (p *Pusher) session(hard context.Context, it item) *session {
	set := p.conf.Load()
	s := &session{rows: p.Rows, spool: p.Spool, boxes: p.Mailboxes, dir: p.Directory, settings: p.Settings(), now: p.Now, log: p.Log, mailLog: p.MailLog,
		metrics: p.metrics, item: it, queue: it.Queue, cause: it.Cause, stop: make(chan struct{}), wake: make(chan struct{}, 1),
		crowded: &p.crowded, touch: p.Touch, stands: p.Stands, learner: p.Learner, stops: p.Stops, started: func() { p.starts <- it.Queue }}
	s.ctx, s.cancel = context.WithCancelCause(hard)
	s.dialling, s.hangUp = context.WithCancel(s.ctx)
	s.lobby, s.replies, s.saw, s.blocked = p.lobby, set.replies, p.Saw, p.Blocked
	s.peer.Store(&netip.Addr{})
	s.complaints, s.board = p.complaints, p.Board
	var rushed context.Context
	rushed, s.rush = context.WithCancel(s.ctx)
	s.client = client{self: &p.Self, cfg: &set.Config, Client: smtpclient.Client{Host: p.Host, Self: &p.Self.Self, Sources: set.sources, Own: set.own, Fences: p.Fences, Guide: p.Guide, Turn: p.turns.next(),
		Chance: p.chance, ConnectTimeout: set.ConnectTimeout, GreetingTimeout: set.GreetingTimeout, Life: s.ctx, Rushed: rushed, Connected: s.firstByte, Watches: smtpclient.NewWatches()}}
	if p.Exits != nil && set.Smarthost == "" && it.Queue.IsOut() {
		s.exit = p.Exits(it.Queue.Domain())
	}
	if set.Bandwidth > 0 {
		s.limiter = p.limiter
	}
	return s
}

func (p *Pusher) launch(s *session) {
	p.sessions[s.queue] = s
	p.wg.Go(func() {
		e := ended{queue: s.queue, cause: s.cause, retry: true}
		defer func() {
			if r := recover(); r != nil {
				s.panicked(r)
			}
			s.hangUp()
			if s.turned != nil {
				close(s.turned.over)
			}
			p.ends <- e
		}()
		e = s.run(p.reports)
	})
}
