package delivery

import (
	"context"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/stack"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// localSession is a session that runs on this node, with the scheduler's state for it.
type localSession struct {
	*session.Session
	item agendaItem

	// Only the scheduler loop uses these.
	started     bool                 // the claim has been granted or denied
	assignments []*assignmentRequest // requests from leaders that wait for the session to end
}

// startSession starts a session on this node. atrn is nil unless the session uses an ATRN connection.
func (sch *Scheduler) startSession(ctx context.Context, it agendaItem, atrn *atrnRequest) *localSession {
	cfg := sch.conf.Load()
	slots := &sessionSlots{connSlots: sch.connSlots, queue: it.Queue, network: it.Dest.Network}
	deps := session.Deps{
		Node: sch.Self.Node, Spool: sch.Spool, Mailboxes: sch.Mailboxes, Forwards: sch.Forwards, State: sch.State, RemoteBodies: sch.RemoteBodies, Directory: sch.Directory,
		Protocol: sch.Protocol,
		Settings: sch.Settings(), Now: sch.Now, AppliedTime: sch.AppliedTime, LeaderContact: sch.LeaderContact, IsSuspended: sch.IsSuspended,
		Slots: sch.dialWaiters, ConnSlots: slots, ServerConns: &sch.serverConns, Smarthosts: &sch.smarthostTimes, Confirmer: sch.Confirmer,
		Backlog: &sch.backlog, Started: sch.started, Signer: sch.Signer, DKIMDomain: sch.DKIMDomain, Cache: sch.Cache,
		ReplyRules: cfg.replyRules, Complaints: sch.complaints, RecipientCache: sch.RecipientCache, RecordAbuse: sch.RecordAbuse, RecordFailure: sch.RecordFailure,
		OnSourceBlock: sch.OnSourceBlock, Traces: sch.Traces, Log: sch.Log, MailLog: sch.MailLog, Metrics: sch.metrics.session,
	}
	if cfg.Bandwidth > 0 {
		deps.Limiter = sch.limiter
	}
	smtp := sch.smtpClient(cfg)
	smtp.RouteGuards, smtp.Lines = sch.RouteGuards, sch.Lines
	req := session.Request{Queue: it.Queue, Cause: it.Cause, MaxConns: it.MaxConns, SkipReason: it.SkipReason, SkipFault: it.SkipFault}
	req.SourceIP = sch.sourceIPFor(cfg, it.Queue)
	if atrn != nil {
		req.ATRN = &atrn.ATRN
	}
	s := &localSession{Session: session.New(ctx, req, &cfg.session, smtp, deps), item: it}
	sch.sessions[it.Queue] = s
	slots.begin()
	sch.wg.Go(func() {
		stack.GrowLarge()
		result := s.Run(sch.reportCtx)
		slots.end()
		if result.AwaitsStore {
			sch.storeWaiters.Put(result.Queue, true)
		}
		if atrn != nil {
			close(atrn.done)
		}
		sch.results <- result
	})
	return s
}

// sourceIPFor returns the value of session.Request.SourceIP for a queue.
func (sch *Scheduler) sourceIPFor(cfg *parsedConfig, q spool.QueueName) func(*spool.Sender) smtpclient.SourceIP {
	if sch.SourceIPs == nil || cfg.RelaysAll() || !q.IsOutbound() {
		return nil
	}
	return sch.SourceIPs(q.Domain())
}

// smtpClient returns a client that uses the next source address in the rotation.
func (sch *Scheduler) smtpClient(cfg *parsedConfig) smtpclient.Client {
	return smtpclient.Client{Host: sch.Host, Self: &sch.Self.Identity, Sources: cfg.sources, OwnNetworks: cfg.ownNetworks, Policies: sch.TLSPolicies,
		SourceIndex: sch.sourceRotation.Add(1) - 1, Rand: sch.rng, Buffers: &sch.buffers,
		ConnectTimeout: cfg.ConnectTimeout, GreetingTimeout: cfg.GreetingTimeout}
}
