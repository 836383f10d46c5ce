package session

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// An outbound queue is split if the next hop of its messages depends on their sender. The queue record has only one
// retry schedule, which new mail does not advance while the queue is failing. An unusable next hop therefore defers
// its messages one by one and does not fail a split queue. Each pass also judges its server on its own evidence.

// hopReports holds what the passes of a split queue leave for the end of the session.
type hopReports struct {
	feedback DestFeedback // about the domain's MX hosts

	changesProblem bool             // the queue's delivery problem must be updated
	rejection      *spool.Rejection // the new problem; nil to clear it
}

// planNextHops determines the possible next hops of an outbound queue.
func (s *Session) planNextHops() {
	if !s.queue.IsOutbound() {
		return
	}
	resolve := func() {
		ctx, cancel := context.WithTimeout(s.control.dialCtx, s.cfg.ConnectTimeout)
		defer cancel()
		s.plan.hops = s.cfg.Smarthosts.Resolve(ctx, s.client.Host.DNS, s.queue.Domain())
	}
	if slices.ContainsFunc(s.cfg.Smarthosts, func(r SmarthostRule) bool { return len(r.MX) > 0 }) {
		s.trackDial(resolve)
	} else {
		resolve()
	}
	s.plan.dir, s.plan.isSplit = s.deps.Directory, s.plan.hops.IsSplit()
	if p := s.policy.serverState.problem; p != nil && (s.plan.isSplit || s.plan.hops.HasDirect()) { // clear the problem of a former smarthost
		s.hops.changesProblem = !slices.ContainsFunc(s.plan.hops, func(r SmarthostRule) bool { return r.Route.String() == p.Rejection.Remote })
	}
}

// outboundTarget returns the servers for a pass of an outbound queue.
func (s *Session) outboundTarget(p *pass) (smtpclient.Target, *smtpclient.ConnectError) {
	switch {
	case p.hop.IsDirect() && s.req.SkipReason != "":
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: errors.New(s.req.SkipReason)}
	case p.hop.Route.Host != "" && p.requireTLS: // RFC 8689 section 4.2.1
		r := mail.Reply{Code: 550, Status: mail.Status{5, 7, 30}, Text: "REQUIRETLS cannot be guaranteed because this message must be sent through a smarthost"}
		return smtpclient.Target{}, &smtpclient.ConnectError{AppliesToAll: true, Reply: r, Err: errors.New(r.Text)}
	}
	return p.hop.Target(s.control.dialCtx, &s.client.Client, s.cfg, s.queue.Domain())
}

// beginHop prepares the session for the next hop of a pass, and returns the function to call after the pass.
func (s *Session) beginHop(p *pass) (end func()) {
	s.plan.hop = p.hop
	sources := s.client.Sources
	if s.plan.sourceIP != nil && p.hop.IsDirect() {
		s.client.Sources = p.sourceIP.Sources()
	}
	st, answered := &s.policy.serverState, s.status.snapshot().answered
	if s.plan.isSplit {
		st.load(s.deps.State, s.queue)
		st.lastSuccess = 0 // may be that of another next hop
		if st.problem != nil && st.problem.Rejection.Remote != p.hop.Route.String() {
			st.problem = nil
		}
	}
	return func() {
		if s.client.Sources = sources; s.plan.isSplit {
			s.endSplitPass(p, answered)
		}
	}
}

// endSplitPass moves the findings of a pass to Session.hops, so that they affect neither later passes nor the
// session's outcome. answered is the session's count of answered messages before the pass.
func (s *Session) endSplitPass(p *pass, answered int) {
	if rejection, ok := s.problemUpdate(); ok && s.hops.rejection == nil {
		s.hops.changesProblem, s.hops.rejection = true, rejection
	}
	s.policy.serverState = serverState{}
	s.status.update(func(n *progress) {
		own := *n
		if own.answered -= answered; p.failed || n.connLost {
			own.answered = 0 // they include local deferrals
		}
		if fb := s.feedback.summary(&own); p.hop.IsDirect() && fb.Status != DestUnknown && s.hops.feedback.Status <= DestOK {
			s.hops.feedback = fb
		}
		n.failed, n.connLost, n.feedback = n.failed && !p.failed, false, DestFeedback{}
	})
}

// problemUpdate is like serverState.problemUpdate, but names a smarthost by its route.
func (s *Session) problemUpdate() (rejection *spool.Rejection, ok bool) {
	rejection, ok = s.policy.serverState.problemUpdate(s.plan.routeChangedAt())
	if rejection != nil && s.queue.IsOutbound() {
		rejection.Remote = s.plan.hop.Route.String()
	}
	return rejection, ok
}

// destFeedback returns the feedback for the scheduler. The destination of a split queue is its MX hosts.
func (s *Session) destFeedback(n *progress) DestFeedback {
	if s.plan.isSplit {
		return s.hops.feedback
	}
	return s.feedback.summary(n)
}

// hopFailure returns the deferral for the remaining messages of a pass. ok is false unless the queue is split and
// the next hop of the pass has proved unusable.
func (s *Session) hopFailure(p *pass) (reply mail.Reply, ok bool) {
	s.status.update(func(n *progress) {
		reply, ok = mail.Reply{Code: 451, Status: mail.Status{4, 4, 1}, Text: n.reason}, s.plan.isSplit && (p.failed || n.connLost)
	})
	return reply, ok
}

// deferRemaining defers the jobs that the workers have left because of a hopFailure. It does not wait for new mail,
// which deserves a new attempt.
func (s *Session) deferRemaining(f *feeder) {
	if _, ok := s.hopFailure(f.pass); !ok {
		return
	}
	f.remote.settle(false)
	w := &worker{s: s, feeder: f}
	defer w.releaseJobs()
	for (!isClosed(f.drained) || len(f.out) > 0) && w.awaitJob() {
		w.releaseJobs()
	}
}
