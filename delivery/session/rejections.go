package session

import (
	"slices"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// rejectionJudge collects the facts for rejection.Case.Decide during an attempt, and applies its decisions.
type rejectionJudge struct {
	a     *attempt
	times *routeTimes

	mu       sync.Mutex                // guards what follows
	users    map[mail.Address]bool     // recipients of recent deliveries, which the spool may not have recorded yet
	domains  map[mail.Domain]mail.Time // the last delivery for each domain
	unknown  unknownUsers
	blamesUs partialProblem
}

func (rj *rejectionJudge) init(a *attempt) {
	rj.a = a
	if a.queue.IsOutbound() && a.doubtsRejections() {
		rj.times = a.deps.Smarthosts.timesOf(a.plan.hop.Route.String(), a.began)
		return
	}
	rj.times = new(routeTimes)
	rj.times.init(a.state.Refusals.Times)
}

// doubtsRejections reports whether the attempt delivers to a customer's server or a smarthost. A 5xx reply from an MX
// host is final (RFC 5321 section 4.2.1).
func (a *attempt) doubtsRejections() bool { return a.queue.IsAccount() || !a.plan.hop.IsDirect() }

// provesNothing reports whether an address is a customer's postmaster or abuse. Those exist even on a server without
// users, and are exempt from its checks. A smarthost treats them like any other recipient.
func (a *attempt) provesNothing(to mail.Address) bool { return a.queue.IsAccount() && to.IsOffice() }

// storesRejections reports whether the cluster can store the times. Until then, only mail without a waiting time bounces.
func (s *Session) storesRejections() bool {
	protocol, err := s.deps.Protocol()
	return err == nil && protocol >= spool.RejectionVersion
}

// isRejected reports whether a result has a 5xx reply, whatever its status.
func isRejected(r spool.RecipientResult) bool { return replyStatus(r.Reply) == spool.Failed }

// apply returns the results of a transaction with the status that the rule gives them. The status is 0 if a result waits
// in unknownUsers. mayBeConnFault means that another connection might have delivered the message.
func (rj *rejectionJudge) apply(j *job, results []spool.RecipientResult, c *conn, mayBeConnFault bool) []spool.RecipientResult {
	a := rj.a
	if !a.doubtsRejections() {
		return results
	}
	results = slices.Clone(results)
	if c.isFallback { // its users and limits may be out of date, and it shows nothing about the route's server
		return deferFailures(results)
	}
	rj.mu.Lock()
	defer rj.mu.Unlock()
	// A delivery follows the rejections of RCPT in its own transaction, and counts for their decisions.
	at := rj.times.tick(a.now())
	rj.recordDeliveries(j, results, c)
	for i := range results {
		switch result := &results[i]; {
		case isRejected(*result):
			r := rj.newRefusal(j, i, *result, c)
			r.at = at
			if r.stage == replyclass.EndOfData && !slices.ContainsFunc(results[i:], isSent) { // LMTP replies in order
				r.at = rj.times.tick(a.now())
			}
			r.isInconclusive = r.isInconclusive || mayBeConnFault
			*result = rj.judge(r)
		case replyclass.IsRelayDenied(result.Reply): // Postfix says so with a 4xx code
			a.server.recordFault(rj.newRefusal(j, i, *result, c), replyclass.RelayDenied)
		case j.mail.Positive() && j.rcpt[i].Positive() && j.overlap == 0:
			rj.recordUser(c, result.Address)
		}
	}
	for _, result := range results { // an unknown user may have followed its RCPT
		if result.Status == spool.Sent && j.overlap == 0 {
			rj.recordUser(c, result.Address)
		}
	}
	return results
}

// recordDeliveries records the delivered recipients of j. The caller must hold rj.mu.
func (rj *rejectionJudge) recordDeliveries(j *job, results []spool.RecipientResult, c *conn) {
	a := rj.a
	for i, result := range results {
		if result.Status != spool.Sent {
			continue
		}
		at, earlier := rj.times.tick(a.now()), &j.to[i].Deferral
		a.server.recordDelivery(c.server(), result.Address)
		a.cacheRecipient(result.Address, result.Reply)
		rj.blamesUs.forget(earlier.Rejection)
		// The rejection of a group after DATA was probably about another recipient.
		if earlier.Rejection.First != 0 && earlier.LateRejections == 0 {
			rj.times.update(func(t *spool.RejectionTimes) { t.RecoveredAt = at })
		}
		if a.provesNothing(result.Address) {
			continue
		}
		rj.users = putBounded(rj.users, result.Address, true)
		if j.overlap == 0 { // otherwise the server may have failed after it began
			rj.times.recordDelivery(c.Remote.Addr(), at)
			rj.domains = putBounded(rj.domains, result.Address.Domain(), at)
		}
	}
}

// putBounded sets a key in m, which may be nil. It first drops all keys if there are maxRemembered.
func putBounded[K comparable, V any](m map[K]V, key K, value V) map[K]V {
	if m == nil || len(m) >= maxRemembered {
		m = map[K]V{}
	}
	m[key] = value
	return m
}

// newRefusal describes the reply for recipient i of j.
func (rj *rejectionJudge) newRefusal(j *job, i int, result spool.RecipientResult, c *conn) *refusal {
	r := &refusal{job: &job{msg: j.msg, batches: j.batches}, earlier: j.to[i].Deferral, stage: j.stage(i), result: result,
		server: c.server(), host: c.Host, ip: c.Remote.Addr(), lmtp: c.LMTP}
	r.isGroup = j.numAccepted() > 1 && !c.LMTP
	r.isOnNewConn = isOnNewConn(j, c)
	r.isInconclusive = c.isUntested() && !r.isOnNewConn // the server may refuse further connections in any words
	return r
}

// isOnNewConn reports whether j is the first message on c. A further connection counts only if the server has rejected j
// on another that works.
func isOnNewConn(j *job, c *conn) bool {
	if c.answered.Load() > 0 {
		return false
	}
	return !c.isUntested() || j.wasResent && j.to[0].Deferral.Rejection.Reason == rejection.Size
}

// caseOf returns the facts about a rejection. The caller must hold rj.mu.
func (rj *rejectionJudge) caseOf(r *refusal) rejection.Case {
	a, to := rj.a, r.result.Address
	c := rejection.Case{At: r.at, Earlier: r.earlier.Rejection, ClearedAt: rj.clearedAt(), HasAlert: a.server.problem != nil}
	c.ResumedAt = rj.times.resumedAt(r.at)
	c.AcceptedAt = rj.times.lastDelivery(r.ip) // another host's deliveries do not show that this one works
	r.isAboutUser = a.queue.IsAccount() && replyclass.IsAboutUser(r.stage, r.result.Reply)
	if r.isAboutUser {
		r.history = a.acceptance(to)
		r.history.Known = r.history.Known || rj.users[to]
		// Nor do those for another domain, because the server may lack all users of this one.
		inDomain := r.history.LastAt.Add(time.Second) // it is by the leader's clock; the route's time gives the exact order
		c.AcceptedAt = min(c.AcceptedAt, max(inDomain, rj.domains[to.Domain()]))
	}
	c.Reason = rejection.ReasonFor(r.stage, r.result.Reply, r.job.msg.Size, r.history.Known)
	// A smarthost has no mailboxes. It passes on the reply of the destination, whose own 5xx would bounce at once.
	// Only the status tells a full mailbox from the sender's quota at the smarthost, which a probe would pass.
	mayPassOnReply := a.queue.IsOutbound() && r.stage == replyclass.Rcpt && c.Reason == rejection.Other
	if mayPassOnReply && r.result.Reply.Status == (mail.Status{5, 2, 2}) {
		c.Reason = rejection.UnknownUser
	}
	c.IsConfirmed = c.Reason == rejection.Size && r.isOnNewConn
	return c
}

// clearedAt returns the time up to which rejections no longer count.
func (rj *rejectionJudge) clearedAt() mail.Time {
	return max(rj.times.recoveredAt(), rj.a.routeChangedAt()-1)
}

// judge returns the result for a rejection, as apply does. The caller must hold rj.mu.
func (rj *rejectionJudge) judge(r *refusal) spool.RecipientResult {
	r.facts = rj.caseOf(r)
	bounces, record := r.facts.Decide()
	r.record = record
	isTrusted := !r.isInconclusive && !rj.a.isAmbiguous(r)
	if !r.isShared {
		rj.a.server.recordRejection(r)
	}
	if isTrusted && !r.isShared {
		rj.unknown.recordAnswer(r)
	}
	if isTrusted && !bounces && rj.unknown.await(r) {
		waiting := r.result
		waiting.Status = 0
		return waiting
	}
	return rj.conclude(r, bounces && isTrusted)
}

// conclude returns the final result for a rejection. The caller must hold rj.mu.
func (rj *rejectionJudge) conclude(r *refusal, bounces bool) spool.RecipientResult {
	a, result := rj.a, r.result
	rj.blamesUs.forget(r.earlier.Rejection)
	if bounces {
		result.Status = spool.Failed
		if r.namesUnknownUser() && a.cachesRecipients() {
			a.cacheRecipient(result.Address, mail.Reply{})
			rj.unknown.suspect(r)
		}
		return result
	}
	result.Status = spool.Deferred
	result.Deferral.Rejection = r.record
	rj.times.recordRejection(r.at)
	rj.blamesUs.add(&r.job.msg, r.record, r.facts.ClearedAt, r)
	if a.isLateRejection(r) && (r.isGroup || r.job.batches > 0) {
		if r.job.batches > 1 && a.isAmbiguous(r) { // the next copy is for another group
			result.Deferral.History.Backoffs = 0
		}
		result.Deferral.LateRejections = min(r.nextLateCount(), MaxSplitTransmissions)
		result.Fault = fault.LateRejection
	}
	return result
}

// learn takes note of a recipient of m that an earlier attempt has left queued.
func (rj *rejectionJudge) learn(m *spool.Message, to *spool.Recipient) {
	d := &to.Deferral
	if !d.History.IsRejected && d.Rejection.First == 0 {
		return
	}
	rj.mu.Lock()
	defer rj.mu.Unlock()
	rj.times.update(func(t *spool.RejectionTimes) { t.RejectedAt = max(t.RejectedAt, d.At) })
	// A rejected address may wait hours for its turn. A limit on volume ends by itself, so only a repetition counts.
	var last *refusal
	if d.Rejection.Reason == rejection.Client && isRejectedAddress(d) && d.Scope == spool.ScopeNone && !d.History.AtFallback {
		last = &refusal{stage: replyclass.Rcpt, result: spool.RecipientResult{Reply: to.LastReply}, server: rj.a.state.LastRemote}
	}
	rj.blamesUs.add(m, d.Rejection, rj.clearedAt(), last)
}

// wouldBounce reports whether a recipient of m bounces if the server repeats its last reply to RCPT now.
func (rj *rejectionJudge) wouldBounce(m *spool.Message, to *spool.Recipient) bool {
	if to.Deferral.Rejection.First == 0 {
		return false
	}
	r := &refusal{job: &job{msg: *m}, earlier: to.Deferral, stage: replyclass.Rcpt, at: rj.times.tick(rj.a.now()),
		result: spool.RecipientResult{Address: to.Address, Reply: to.LastReply}}
	rj.mu.Lock()
	defer rj.mu.Unlock()
	bounces, _ := rj.caseOf(r).Decide()
	return bounces
}

// stillCounts reports whether a recipient has rejections that the next one could turn into a bounce.
func (rj *rejectionJudge) stillCounts(to spool.Recipient) bool {
	first := to.Deferral.Rejection.First
	return first != 0 && first > rj.clearedAt()
}

// noteResent returns the recipients of j with its rejections, for a job that is sent again at once. A record for the same
// reason is kept, so that both rejections count as one.
func (rj *rejectionJudge) noteResent(j *job, results []spool.RecipientResult, c *conn) []spool.Recipient {
	to := slices.Clone(j.to)
	if !rj.a.doubtsRejections() || c.isFallback {
		return to
	}
	rj.mu.Lock()
	defer rj.mu.Unlock()
	for i, result := range results {
		if !isRejected(result) {
			continue
		}
		r := rj.newRefusal(j, i, result, c)
		r.at = rj.times.tick(rj.a.now())
		if _, record := rj.caseOf(r).Decide(); record.First == r.at {
			to[i].Deferral.Rejection = record
			rj.times.recordRejection(r.at)
		}
	}
	return to
}

// acceptance reads a recipient's delivery history. If that fails, it assumes the history that defers longest.
func (a *attempt) acceptance(to mail.Address) spool.Acceptance {
	h, err := a.deps.State.Acceptance(a.queue, to, a.deps.Now())
	if err != nil {
		return spool.Acceptance{Known: true}
	}
	if h.Last != "" && a.plan.isMixed { // what another route's server has accepted proves nothing about this one
		route, err := a.plan.routes.lookup(h.Last, h.LastAt)
		if err != nil || route != a.plan.route {
			h.Last, h.LastAt = "", 0
		}
	}
	return h
}

// routeChangedAt returns when the attempt's route last changed, disregarding other changes of the account.
func (a *attempt) routeChangedAt() mail.Time {
	if a.plan.routes != nil {
		a.plan.routes.refineChangedAt(a.state.LastSuccess)
	}
	return a.plan.routeChangedAt()
}
