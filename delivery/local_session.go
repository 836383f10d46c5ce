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
	item planItem
	atrn *atrnRequest // nil unless the session uses an ATRN connection

	// Only the scheduler loop uses these.
	started     bool                 // the claim has been granted or denied
	assignments []*assignmentRequest // requests from leaders that wait for the session to end
}

// startSession creates and starts a session on this node.
func (p *Pusher) startSession(ctx context.Context, it planItem) *localSession {
	s := p.newSession(ctx, it, nil)
	p.runSession(s)
	return s
}

// newSession creates a session without starting it. atrn is nil unless the session uses an ATRN connection.
func (p *Pusher) newSession(ctx context.Context, it planItem, atrn *atrnRequest) *localSession {
	cfg := p.conf.Load()
	deps := session.Deps{
		Node: p.Self.Node, Spool: p.Spool, Mailboxes: p.Mailboxes, State: p.State, Directory: p.Directory,
		Settings: p.Settings(), Now: p.Now, AppliedTime: p.AppliedTime, LeaderContact: p.LeaderContact, IsSuspended: p.IsSuspended,
		Slots: p.dialWaiters, Backlog: &p.backlog, Started: p.started,
		ReplyRules: cfg.replyRules, Complaints: p.complaints, RecipientCache: p.RecipientCache, RecordAbuse: p.RecordAbuse, OnSourceBlock: p.OnSourceBlock,
		Traces: p.Traces, Log: p.Log, MailLog: p.MailLog, Metrics: p.metrics.session,
	}
	if cfg.Bandwidth > 0 {
		deps.Limiter = p.limiter
	}
	smtp := p.smtpClient(cfg)
	smtp.RouteGuards = p.RouteGuards
	req := session.Request{Queue: it.Queue, Cause: it.Cause, MaxConns: it.MaxConns, SkipReason: it.SkipReason}
	if p.SourceIPs != nil && cfg.Smarthost == "" && it.Queue.IsOutbound() {
		req.SourceIP = p.SourceIPs(it.Queue.Domain())
	}
	if atrn != nil {
		req.ATRN = &atrn.ATRN
	}
	return &localSession{Session: session.New(ctx, req, &cfg.session, smtp, deps), item: it, atrn: atrn}
}

// smtpClient returns a client that uses the next source address in the rotation.
func (p *Pusher) smtpClient(cfg *parsedConfig) smtpclient.Client {
	return smtpclient.Client{Host: p.Host, Self: &p.Self.Identity, Sources: cfg.sources, OwnNetworks: cfg.ownNetworks, Policies: p.TLSPolicies,
		SourceIndex: p.sourceRotation.next(), Rand: p.rng,
		ConnectTimeout: cfg.ConnectTimeout, GreetingTimeout: cfg.GreetingTimeout}
}

func (p *Pusher) runSession(s *localSession) {
	p.sessions[s.item.Queue] = s
	p.wg.Go(func() {
		result := s.Run(p.reportCtx)
		if s.atrn != nil {
			close(s.atrn.done)
		}
		p.results <- result
	})
}

// rotation is a counter that rotates sessions through the source IPs.
type rotation struct{ n atomic.Uint64 }

func (r *rotation) next() uint64 { return r.n.Add(1) - 1 }
