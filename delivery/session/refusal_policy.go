package session

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// unexplainedRetryPeriod is how long a message is retried after unexplained permanent rejections from a server that
// accepts no other mail. It is the usual give-up time of mail servers (RFC 5321 section 4.5.4.1).
const unexplainedRetryPeriod = 5 * 24 * time.Hour

// recentSuccessWindow is how recently a server must have accepted mail to count as working.
const recentSuccessWindow = 24 * time.Hour

// refusalPolicy decides whether a permanent refusal from a customer's server or a smarthost bounces or defers mail.
type refusalPolicy struct {
	queue          spool.QueueName
	settings       *spool.Settings
	state          State
	now            func() mail.Time
	recipientCache RecipientCache // may be nil
	plan           *routePlan

	serverState serverState
}

// isEnabled reports whether permanent rejections may be turned into deferrals, which is the case for customers'
// servers and the smarthost. For direct outbound delivery, a 5xx reply is final (RFC 5321 section 4.2.1).
func (rp *refusalPolicy) isEnabled() bool { return rp.queue.IsAccount() || !rp.plan.hop.IsDirect() }

// server returns the connection's server as "host:port", the format of a route.
func (c *conn) server() string { return c.hostPort }

// isUnproven reports whether the server has yet to accept mail from this queue since the route was set. Such a
// server is sent one message at a time, and gets the data only after accepting the envelope.
func (rp *refusalPolicy) isUnproven(c *conn) bool {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	return rp.isEnabled() && st.acceptingServer != c.server() && !st.isProven(rp.plan.successCutoff())
}

// apply turns rejections that are the server's fault into deferrals, so that the mail stays queued as if the server
// were down. Rejections that cannot be decided yet are moved to serverState.pending and omitted from the results.
// decided[i] belongs to recipients[i].
func (rp *refusalPolicy) apply(j *job, c *conn, results []spool.RecipientResult) (decided []spool.RecipientResult, recipients []spool.Recipient) {
	if c.isFallback { // its replies say nothing about the route's server
		return deferFailures(results), j.to
	}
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
		if rp.plan.routes != nil && rr.Address.IsOffice() { // postmaster and abuse exist even on a server without users
			st.probeAccepted = true
		} else {
			st.recordAccepted(c.server(), rr.Address)
		}
		rp.cacheRecipient(rr)
	}
	for i, rr := range results {
		ref := refusal{job: &job{msg: j.msg, batches: j.batches}, stage: j.stage(i), multiRecipient: j.numAccepted() > 1 && !c.LMTP, lmtp: c.LMTP, result: rr, server: c.server(), host: c.Host}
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
				rr.Deferral.LateRejections = min(ref.nextLateCount(), MaxSplitTransmissions)
				rr.Reply.Text = formatLatePrefix(rr.Deferral.LateRejections) + rr.Reply.Text
			}
		}
		decided, recipients = append(decided, rr), append(recipients, j.to[i])
	}
	return decided, recipients
}

// decide sets the delivery status of a refused recipient. It returns false if the decision must wait for a probe,
// which never happens if final is set. The caller must hold serverState.mu.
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
	if rp.queue.IsOutbound() && isAuthFailure(r.result.Reply) { // only the operator can correct the smarthost login
		return replyclass.Defer
	}
	if decision == replyclass.Defer && expired && rp.serverState.lastSuccess > rp.now().Add(-recentSuccessWindow) {
		decision = replyclass.Bounce // the server accepts other mail, and forged mail would fill the queue
	}
	if decision == replyclass.Bounce && rp.isAmbiguous(r) {
		return replyclass.Defer // the next attempt splits the recipients
	}
	return decision
}

// isAuthFailure reports whether a reply demands or refuses authentication (RFC 4954 section 6).
func isAuthFailure(r mail.Reply) bool {
	return slices.Contains([]int{530, 534, 535, 538}, r.Code) || r.Status == mail.Status{5, 7, 8}
}

// cacheRecipient records the reply of a customer's server in the recipient cache, if the account has filtering
// enabled.
func (rp *refusalPolicy) cacheRecipient(r spool.RecipientResult) {
	if rp.recipientCache != nil && rp.plan.routes != nil && rp.plan.routes.account != nil && rp.plan.routes.account.Filtered {
		rp.recipientCache.RecordPush(rp.queue.Login(), r.Address, r.Reply)
	}
}

// isRetryExpired reports whether m has been retried for unexplainedRetryPeriod. It checks the number of attempts as
// well as the age, because the customer may have been offline.
func (rp *refusalPolicy) isRetryExpired(m *spool.Message) bool {
	return rp.now() > m.Arrived.Add(unexplainedRetryPeriod) && time.Duration(m.Attempts)*rp.settings.Retry > unexplainedRetryPeriod/2
}

// handleProbeReply records the reply to a probe and reports the refusals that waited for it.
func (a *attempt) handleProbeReply(c *conn, to mail.Address, r mail.Reply) {
	if c.LMTP && to.IsOffice() && replyclass.IsUnknownUser(r) {
		r = mail.Reply{} // a mailbox server need not have a postmaster, so this proves nothing
	}
	st := &a.policy.serverState
	st.mu.Lock()
	st.recordProbe(probe{c.server(), to}, r)
	st.mu.Unlock()
	a.resolvePending(false)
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
func (a *attempt) resolvePending(final bool) {
	decided := a.policy.decidePending(final)
	for len(decided) > 0 { // group the results by message, so that they count as one attempt
		ref, results := decided[0], []spool.RecipientResult(nil)
		for len(decided) > 0 && decided[0].job.msg.ID == ref.job.msg.ID && decided[0].host == ref.host {
			results, decided = append(results, decided[0].result), decided[1:]
		}
		a.results.record(ref.job, results, ref.host)
	}
}

// isSuccessInconclusive reports whether this session's deliveries fail to prove that the next session's server
// works. That is the case if the mail went over ATRN or the route has since changed. It is also the case if only
// postmaster or abuse was accepted, since they exist even on a server without users.
func (rp *refusalPolicy) isSuccessInconclusive() bool {
	return rp.plan.routes != nil && (rp.plan.atrn != nil || rp.plan.routes.isStale() || rp.serverState.acceptingServer == "")
}

// stage returns the SMTP stage that determined the result for recipient i of an answered job.
func (j *job) stage(i int) replyclass.Stage {
	switch {
	case !j.mail.Positive():
		return replyclass.Mail
	case !j.rcpt[i].Positive():
		return replyclass.Rcpt
	case j.finalReply(i).Code != 0:
		return replyclass.EndOfData
	}
	return replyclass.Data
}
