package session

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// unexplainedRetryPeriod is how long a message is tried again that a server refuses for good without a
// reason, while it takes nothing else: as long as mail servers try (RFC 5321 section 4.5.4.1).
const unexplainedRetryPeriod = 5 * 24 * time.Hour

// recentSuccessWindow is how long ago a server took mail that works.
const recentSuccessWindow = 24 * time.Hour

// refusalPolicy decides whether a permanent refusal from a customer's server or a smarthost bounces or defers mail.
type refusalPolicy struct {
	queue          spool.QueueName
	cfg            *Config
	settings       *spool.Settings
	state          State
	now            func() mail.Time
	recipientCache RecipientCache // may be nil
	plan           *passPlan

	serverState serverState
}

// isEnabled reports whether a server's refusals for good are looked at twice: those of
// customers' servers and of a smarthost are. To the world RFC 5321 holds, section 4.2.1:
// a 5yz is not tried again.
func (rp *refusalPolicy) isEnabled() bool { return rp.queue.IsAccount() || rp.cfg.Smarthost != "" }

// server names whoever answers on a connection, as a route does.
func (c *conn) server() string { return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Remote.Port()))) }

// isUnproven reports whether a server gets one message at a time, and its text only when it has
// taken the envelope: nothing of the queue was taken since the route was set.
func (rp *refusalPolicy) isUnproven(c *conn) bool {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	return rp.isEnabled() && st.acceptingServer != c.server() && !st.isProven(rp.plan.successCutoff())
}

// apply makes deferrals of those refusals that are not about the mail: the queue is kept
// like that of a server that is down. It leaves out those that are in doubt. whom are the
// recipients of the results.
func (rp *refusalPolicy) apply(j *job, c *conn, results []spool.RecipientResult) (decided []spool.RecipientResult, recipients []spool.Recipient) {
	if !rp.isEnabled() {
		return results, j.to
	}
	st := &rp.serverState
	if rp.plan.routes != nil && slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return r.Status == spool.Failed }) {
		rp.plan.routes.refineChangedAt(st.lastSuccess)
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, rr := range results {
		if rr.Status != spool.Sent {
			continue
		}
		if rp.plan.routes != nil && rr.Address.IsOffice() { // that comes with a server, its users when somebody adds them
			st.probeAccepted = true
		} else {
			st.recordAccepted(c.server(), rr.Address)
		}
		rp.cacheRecipient(rr)
	}
	for i, rr := range results {
		ref := refusal{job: &job{msg: j.msg, batches: j.batches}, stage: j.stage(i), multiRecipient: j.numAccepted() > 1, result: rr, server: c.server(), host: c.Host}
		if rr.Status == spool.Deferred && replyclass.IsRelayDenied(rr.Reply) {
			st.recordFault(&ref, replyclass.RelayDenied, rp.plan.routeChangedAt())
		}
		if rr.Status == spool.Failed {
			if ref.unknownUser = rp.isUnknownUser(ref.stage, rr.Reply); ref.unknownUser {
				ref.history = rp.acceptance(rr.Address)
			}
			if !rp.decide(&ref, false) {
				st.pending = append(st.pending, ref)
				continue
			}
			rr = ref.result
			if rr.Status == spool.Deferred && (ref.multiRecipient || j.batches > 0) && rp.isLateRejection(&ref) {
				rr.Reply.Text = formatLatePrefix(ref.nextLateCount()) + rr.Reply.Text
			}
		}
		decided, recipients = append(decided, rr), append(recipients, j.to[i])
	}
	return decided, recipients
}

// decide sets the fate of a refused recipient. It returns false if that has to wait for a probe, which
// it never does if final is set. The server state is locked.
func (rp *refusalPolicy) decide(r *refusal, final bool) bool {
	var decision replyclass.Decision
	if r.unknownUser {
		decision = rp.decideUnknownUser(r, final)
	} else {
		decision = rp.decideOther(r)
	}
	switch {
	case decision == replyclass.Undecided && !final:
		return false
	case decision != replyclass.Bounce:
		r.result.Status = spool.Deferred
	case r.stage == replyclass.Rcpt && replyclass.IsUnknownUser(r.result.Reply):
		rp.cacheRecipient(r.result)
	}
	return true
}

// decideOther judges a permanent refusal that is not about an unknown user.
func (rp *refusalPolicy) decideOther(r *refusal) replyclass.Decision {
	expired := rp.isRetryExpired(&r.job.msg)
	decision := rp.serverState.decide(r, rp.plan.successCutoff(), rp.plan.routeChangedAt(), expired)
	if decision == replyclass.Defer && expired && rp.serverState.lastSuccess > rp.now().Add(-recentSuccessWindow) {
		decision = replyclass.Bounce // the server accepts other mail, and forged mail would fill the queue
	}
	if decision == replyclass.Bounce && rp.isAmbiguous(r) {
		return replyclass.Defer // the next attempt splits the recipients
	}
	return decision
}

// cacheRecipient passes on what a customer's server has said of a recipient.
func (rp *refusalPolicy) cacheRecipient(r spool.RecipientResult) {
	if rp.recipientCache != nil && rp.plan.routes != nil && rp.plan.routes.account != nil && rp.plan.routes.account.Filtered {
		rp.recipientCache.RecordPush(rp.queue.Login(), r.Address, r.Reply)
	}
}

// isRetryExpired reports whether a message was tried for as long as mail servers try. Its age alone does
// not tell: its customer may have been offline.
func (rp *refusalPolicy) isRetryExpired(m *spool.Message) bool {
	return rp.now() > m.Arrived.Add(unexplainedRetryPeriod) && time.Duration(m.Attempts)*rp.settings.Retry > unexplainedRetryPeriod/2
}

// handleProbeReply records the reply to a probe and reports the refusals that waited for it.
func (s *Session) handleProbeReply(c *conn, to mail.Address, r mail.Reply) {
	st := &s.policy.serverState
	st.mu.Lock()
	st.recordProbe(probe{c.server(), to}, r)
	st.mu.Unlock()
	s.resolvePending(false)
}

// decidePending removes and returns the pending refusals that can be decided now, or all of them if final is set.
func (rp *refusalPolicy) decidePending(final bool) []refusal {
	st := &rp.serverState
	st.mu.Lock()
	pending := st.pending
	st.pending = nil
	var decided []refusal
	for _, r := range pending {
		if rp.decide(&r, final) {
			decided = append(decided, r)
		} else {
			st.pending = append(st.pending, r)
		}
	}
	st.mu.Unlock()
	return decided
}

// resolvePending reports the pending refusals that can be decided now. With final set, the others are deferred.
func (s *Session) resolvePending(final bool) {
	decided := s.policy.decidePending(final)
	for len(decided) > 0 { // those of one message are one attempt
		ref, results := decided[0], []spool.RecipientResult(nil)
		for len(decided) > 0 && decided[0].job.msg.ID == ref.job.msg.ID && decided[0].host == ref.host {
			results, decided = append(results, decided[0].result), decided[1:]
		}
		s.results.record(ref.job, results, ref.host)
	}
}

// recordConnectError notes a server that greets nobody.
func (rp *refusalPolicy) recordConnectError(connErr *smtpclient.ConnectError) {
	if !rp.isEnabled() || !connErr.Reply.Permanent() || connErr.AppliesToAll {
		return
	}
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	st.faultClass, _ = replyclass.Rejection{Stage: replyclass.Connect, Reply: connErr.Reply}.Classify()
	st.fault, st.faultConfirmed = &refusal{result: spool.RecipientResult{Reply: connErr.Reply}, server: connErr.Remote}, true
}

// isSuccessInconclusive reports whether what was taken does not speak for the server that is next: mail went another way than the next
// session's will, for a route was set meanwhile; or all was for the postmaster, who comes with a server that has no users yet.
func (rp *refusalPolicy) isSuccessInconclusive() bool {
	return rp.plan.routes != nil && (rp.plan.atrn != nil || rp.plan.routes.isStale() || rp.serverState.acceptingServer == "")
}

// reportProblem lets the queue's row say that its server takes nothing, or something again. What was
// sent is recorded before: that must not wait.
func (s *Session) reportProblem(ctx context.Context) {
	rejection, ok := s.policy.serverState.problemUpdate(s.plan.routeChangedAt())
	if !ok || !s.reporter.flush() || s.req.ATRN != nil { // of the server that a push finds that says nothing
		return
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if rejection != nil {
		s.deps.Log.Warn("server rejects all mail regardless of content; keeping it queued", "queue", s.queue,
			"about", replyclass.Class(rejection.Category), "remote", rejection.Remote, "words", rejection.Reply.String())
	}
	if err := s.deps.Spool.SetProblem(ctx, spool.SetProblem{Queue: s.queue, Rejection: rejection, Reset: s.policy.serverState.isProblemStale(s.plan.routeChangedAt())}); err != nil {
		s.deps.Log.Warn("cannot record server status; will retry at the next delivery attempt", "queue", s.queue, "error", err)
	}
}

// stage is where a recipient's part of an answered job ended.
func (j *job) stage(i int) replyclass.Stage {
	switch {
	case !j.mail.Positive():
		return replyclass.Mail
	case !j.rcpt[i].Positive():
		return replyclass.Rcpt
	case j.final.Code != 0:
		return replyclass.EndOfData
	}
	return replyclass.Data
}
