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
	item AgendaItem

	// Only the scheduler loop uses these.
	started     bool                 // the claim has been granted or denied
	assignments []*assignmentRequest // requests from leaders that wait for the session to end
}

// startSession starts a session on this node. atrn is nil unless the session uses an ATRN connection.
func (sch *Scheduler) startSession(ctx context.Context, it AgendaItem, atrn *atrnRequest) *localSession {
	cfg := sch.conf.Load()
	slots := &sessionSlots{connSlots: sch.connSlots, queue: it.Queue, network: it.Dest.Network}
	deps := session.Deps{
		Services: sch.Services, Node: sch.Self.Node, Spool: sch.Spool, State: sch.State, Settings: sch.Settings(), Metrics: sch.metrics.session,
		SourceIP: sch.sourceIPFor(cfg, it.Queue), BeginDial: sch.dialWaiters.begin, ConnSlots: slots, ServerConns: &sch.serverConns, SmarthostTimes: &sch.smarthostTimes,
		Backlog: &sch.backlog, OnClaim: func() { sch.events <- func() { sch.handleStarted(it.Queue) } },
		Smarthosts: cfg.smarthostRules, ReplyRules: cfg.replyRules, AllowsComplaint: sch.complaints.allow,
	}
	if cfg.Bandwidth > 0 {
		deps.Limiter = sch.limiter
	}
	smtp := sch.smtpClient(cfg)
	smtp.RouteGuards, smtp.Lines = sch.RouteGuards, sch.Lines
	if atrn != nil {
		deps.ATRN = &atrn.ATRN
	}
	s := &localSession{Session: session.New(ctx, it.Request, &cfg.Config.Config, smtp, deps), item: it}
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
		sch.events <- func() { sch.finishLocal(result) }
	})
	return s
}

// sourceIPFor returns the value of session.Deps.SourceIP for a queue.
func (sch *Scheduler) sourceIPFor(cfg *parsedConfig, q spool.QueueName) func(*spool.Sender) smtpclient.SourceIP {
	if cfg.RelaysAll() || !q.IsOutbound() {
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
