package session

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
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
// were down. Rejections that wait for a probe or for evidence are moved to serverState.pending and omitted from the
// results. decided[i] belongs to recipients[i].
func (rp *refusalPolicy) apply(j *job, results []spool.RecipientResult, needs evidence, canFailOver bool) (decided []spool.RecipientResult, recipients []spool.Recipient) {
	c := needs.conn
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
		rp.cacheRecipient(rr.Address, rr.Reply)
		delete(st.rejected, rr.Address)
	}
	rp.confirm(acceptanceIn(j, results), c, j.began)
	for i, rr := range results {
		if rr.Status == spool.Deferred && replyclass.IsRelayDenied(rr.Reply) {
			st.recordFault(rp.newRefusal(j, i, rr, needs), replyclass.RelayDenied, rp.plan.routeChangedAt())
		}
		if rr.Status == spool.Failed {
			r := rp.newRefusal(j, i, rr, needs)
			r.decidedAt = st.version
			rp.decide(r, false)
			failsOver := canFailOver && r.result.Status == spool.Deferred
			needsEvidence := rp.queue.IsAccount() && !failsOver
			if !r.isDecided || needsEvidence {
				st.pending = append(st.pending, r)
				continue
			}
			rp.conclude(r)
			rr = r.result
		}
		decided, recipients = append(decided, rr), append(recipients, j.to[i])
	}
	return decided, recipients
}

// newRefusal describes the refusal of recipient i. The caller must hold serverState.mu.
func (rp *refusalPolicy) newRefusal(j *job, i int, rr spool.RecipientResult, needs evidence) *refusal {
	c, st := needs.conn, &rp.serverState
	r := &refusal{job: &job{msg: j.msg, batches: j.batches}, stage: j.stage(i), result: rr, evidence: needs,
		multiRecipient: j.numAccepted() > 1 && !c.LMTP, lmtp: c.LMTP, server: c.server(), host: c.Host}
	r.at = rp.now()
	r.isLate = rp.isLateRejection(r)
	if r.unknownUser = rp.isUnknownUser(r.stage, rr.Reply); r.unknownUser {
		r.history = rp.acceptance(rr.Address)
	}
	if isRejectedAddress(&rr.Deferral) {
		if neededEvidence(r.stage, rr.Reply) == acceptedProbe {
			mayBeUserLimit := slices.Contains(st.recentUsers, rr.Address)
			r.isDoubted = r.isDoubted || mayBeUserLimit
			r.witness = rp.witness(r.server, rr.Address)
		}
		r.namesUnknownUser = replyclass.IsUnknownUser(rr.Reply)
		if st.rejected == nil || len(st.rejected) >= MaxPendingRefusals {
			st.rejected = map[mail.Address]*refusal{}
		}
		st.rejected[rr.Address] = r
		st.lastRejected = r
	}
	return r
}

// decide sets the delivery status that a refusal's reply and history allow, unless that must wait for a probe, which
// never happens if final is set. The caller must hold serverState.mu.
func (rp *refusalPolicy) decide(r *refusal, final bool) {
	var decision replyclass.Decision
	switch {
	case r.isDecided:
		return
	case r.unknownUser:
		decision = rp.decideUnknownUser(r, final)
	default:
		decision = rp.decideOther(r)
	}
	r.isDecided = decision != replyclass.Undecided || final
	if r.isDecided && decision != replyclass.Bounce {
		r.result.Status = spool.Deferred
	}
}

// conclude prepares the result of a refusal whose status is final. The caller must hold serverState.mu.
func (rp *refusalPolicy) conclude(r *refusal) {
	rr := &r.result
	isGroup := r.multiRecipient || r.job.batches > 0
	switch {
	case rr.Status == spool.Deferred && isGroup && r.isLate:
		if r.job.batches > 1 && rp.isAmbiguous(r) { // the next copy is for another group
			rr.Deferral.History.Backoffs = 0
		}
		rr.Deferral.LateRejections = min(r.nextLateCount(), MaxSplitTransmissions)
		rr.Reply.Text = formatLatePrefix(rr.Deferral.LateRejections) + rr.Reply.Text
		rr.Fault = fault.LateRejection
	case rr.Status == spool.Failed && r.namesUnknownUser && rp.cachesRecipients():
		rp.cacheRecipient(rr.Address, mail.Reply{})
		rp.serverState.suspect(probe{r.server, rr.Address})
	}
}

// decideOther judges a permanent refusal that is not about an unknown user.
func (rp *refusalPolicy) decideOther(r *refusal) replyclass.Decision {
	expired := rp.isRetryExpired(&r.job.msg)
	decision := rp.serverState.decide(r, rp.plan.successCutoff(), rp.plan.routeChangedAt(), expired)
	if rp.queue.IsOutbound() && isAuthFailure(r.result.Reply) { // only the operator can correct the smarthost login
		return replyclass.Defer
	}
	if decision == replyclass.Defer && expired && rp.acceptsOtherMail() {
		decision = replyclass.Bounce // forged mail would fill the queue
	}
	if decision == replyclass.Bounce && rp.isAmbiguous(r) {
		return replyclass.Defer // the next attempt splits the recipients
	}
	return decision
}

func (rp *refusalPolicy) acceptsOtherMail() bool {
	return rp.serverState.lastSuccess > rp.now().Add(-recentSuccessWindow)
}

// isAuthFailure reports whether a reply demands or refuses authentication (RFC 4954 section 6).
func isAuthFailure(r mail.Reply) bool {
	return slices.Contains([]int{530, 534, 535, 538}, r.Code) || r.Status == mail.Status{5, 7, 8}
}

// cachesRecipients reports whether the account has filtering enabled, which uses the recipient cache.
func (rp *refusalPolicy) cachesRecipients() bool {
	return rp.recipientCache != nil && rp.plan.routes != nil && rp.plan.routes.account != nil && rp.plan.routes.account.Filtered
}

func (rp *refusalPolicy) cacheRecipient(to mail.Address, reply mail.Reply) {
	if rp.cachesRecipients() {
		rp.recipientCache.RecordPush(rp.queue.Login(), to, reply)
	}
}

// isRetryExpired reports whether m has been retried for unexplainedRetryPeriod. It checks the number of attempts as
// well as the age, because the customer may have been offline. The regular retries that a rejected message has skipped
// count too.
func (rp *refusalPolicy) isRetryExpired(m *spool.Message) bool {
	if rp.now() <= m.Arrived.Add(unexplainedRetryPeriod) {
		return false
	}
	firstRound := 0
	for i := range m.To {
		firstRound = max(firstRound, m.To[i].Deferral.History.FirstRound)
	}
	attempts := m.Attempts
	if firstRound > 0 {
		attempts = max(attempts, rp.serverState.route.Refusals.Rounds-firstRound)
	}
	return time.Duration(attempts)*rp.settings.Retry > unexplainedRetryPeriod/2
}

// decidePending removes and returns the pending refusals that can be decided now, or all of them if final is set.
// isIsolated is as in requireEvidence.
func (rp *refusalPolicy) decidePending(final, isIsolated bool) (decided []*refusal) {
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	if isIsolated { // with several connections, an acceptance can end the count without confirming every rejection
		unconfirmed := slices.DeleteFunc(slices.Clone(st.pending), func(r *refusal) bool { return r.isConfirmed || r.isInferred })
		isIsolated = countMessages(unconfirmed) < faultThreshold
	}
	excess := len(st.pending) - maxUnconfirmed
	st.pending = slices.DeleteFunc(st.pending, func(r *refusal) bool {
		mustEnd := final || excess > 0
		excess--
		if mustEnd || r.decidedAt != st.version {
			r.decidedAt = st.version
			rp.decide(r, mustEnd)
		}
		awaitsEvidence := rp.queue.IsAccount() && !r.isConfirmed && !mustEnd
		if !r.isDecided || awaitsEvidence {
			return false
		}
		if rp.queue.IsAccount() {
			rp.requireEvidence(r, isIsolated)
		}
		rp.conclude(r)
		if !r.isInferred || r.result.Status == spool.Failed {
			decided = append(decided, r)
		}
		return true
	})
	return decided
}

// resolvePending reports the pending refusals that can be decided now. final means that the attempt has ended.
func (a *attempt) resolvePending(final bool) {
	isIsolated := false
	if final {
		hasUntried := a.interrupted || a.budget.hasLeftUntried() || a.status.snapshot().firstUnanswered != 0
		isIsolated = !hasUntried && a.refusals.snapshot().Rejected < faultThreshold
	}
	decided := a.policy.decidePending(final, isIsolated)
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
	return rp.plan.routes != nil && (rp.plan.isATRN() || rp.plan.routes.isStale() || rp.serverState.acceptingServer == "")
}
