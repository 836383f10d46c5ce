package plan

import (
	"net/netip"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file collects the facts for rejection.Case.Decide, and applies its decisions.

// partialProblemDelay is how long rejections that concern bsmtpd must last to be a problem. It ends with the first regular
// retry, so that the notice can follow after half an hour.
const partialProblemDelay = 19 * time.Minute

// rejections is what an attempt knows about the server's users and rejections.
type rejections struct {
	histories Histories
	users     memo[mail.Address, bool]     // recipients of recent deliveries, which the spool may not have recorded yet
	domains   memo[mail.Domain, mail.Time] // the last delivery for each domain
	unknownUsers

	// These track the mail that stays queued for rejection.Client, such as mail that fails a server's SPF check. It raises no
	// other alert, because other mail is delivered.
	blamed      int
	blamedSince mail.Time // the first of its rejections that still counts
	lastBlame   *outcome  // the last one that is known to stand
}

// verdict is the state of a rejection under the rule.
type verdict struct {
	rejection.Case
	record rejection.Record

	isGroup        bool // the reply to the message data covers other recipients too
	isOnNewConn    bool
	isInconclusive bool // it may concern only its connection, so it cannot bounce the copy
	isShared       bool // the reply was for another message to the same address
	isAboutUser    bool // a customer's server may lack the recipient
	awaitsUser     bool // see unknownUsers.waiting
	wasProbed      bool
}

// history returns what is known about a user. Without the spool's answer, it assumes the history that defers longest.
func (a *Attempt) history(to mail.Address) spool.Acceptance {
	h, ok := a.rejections.histories[to]
	h.Known = h.Known || !ok || a.rejections.users[to]
	return h
}

// provesNothing reports whether an address is a customer's postmaster or abuse. Those exist even on a server without users,
// and are exempt from its checks.
func (a *Attempt) provesNothing(to mail.Address) bool { return a.Policy.HasUsers && to.IsOffice() }

// judge gives the rejections of a transaction the status that the policy allows.
func (a *Attempt) judge(t *transaction, mayBeConnFault bool) {
	c := t.conn
	if c.policy.Trust != BouncesByRule {
		for _, o := range t.outcomes {
			if o.isRejected() && c.policy.Trust == NeverBounces {
				o.result.Status = spool.Deferred
			}
		}
		return
	}
	// A delivery follows the rejections of RCPT in its own transaction, and counts for their decisions.
	at := a.Times.tick(a.now)
	accepted := 0
	for _, o := range t.outcomes {
		if o.isSent() {
			a.recordAccepted(o, t.overlaps)
		}
		if o.Stage > replyclass.Rcpt {
			accepted++
		}
	}
	for i, o := range t.outcomes {
		switch v := &o.verdict; {
		case o.isRejected():
			v.At = at
			if o.Stage == replyclass.EndOfData && !slices.ContainsFunc(t.outcomes[i:], (*outcome).isSent) { // LMTP replies in order
				v.At = a.Times.tick(a.now)
			}
			v.isGroup = accepted > 1 && !c.LMTP
			v.isOnNewConn = isOnNewConn(t)
			mayConcernTest := c.isUntested() && !v.isOnNewConn
			v.isInconclusive = mayBeConnFault || mayConcernTest
			a.decide(o)
		case o.IsRelayDenied(): // Postfix says so with a 4xx code
			a.recordFault(o, replyclass.RelayDenied)
		case o.Stage > replyclass.Rcpt && !t.overlaps:
			a.recordUser(c, o.To)
		}
	}
	for _, o := range t.outcomes { // an unknown user may have followed its RCPT
		if o.isSent() && !t.overlaps {
			a.recordUser(c, o.To)
		}
	}
}

// recordAccepted records a delivery. One that overlaps a failure does not show that the server still works.
func (a *Attempt) recordAccepted(o *outcome, overlaps bool) {
	r, at, earlier := &a.rejections, a.Times.tick(a.now), &o.earlier.Deferral
	a.cache(o.To, o.Reply.Reply)
	r.forgetBlame(earlier)
	// The rejection of a group after DATA was probably about another recipient.
	if earlier.Rejection.First != 0 && earlier.LateRejections == 0 {
		a.Times.RecoveredAt = at
	}
	if a.provesNothing(o.To) {
		a.health.probeAccepted = true
		return
	}
	a.health.recordDelivery(o)
	r.users.put(o.To, true)
	if !overlaps {
		a.Times.recordDelivery(o.server.Addr.Addr(), at)
		r.domains.put(o.To.Domain(), at)
	}
}

func (a *Attempt) cache(to mail.Address, reply mail.Reply) {
	if a.CachesUsers {
		a.do(Cache{to, reply})
	}
}

// bounces completes the facts of a rejection, and applies the rule.
func (a *Attempt) bounces(o *outcome) (bounces bool) {
	v := &o.verdict
	v.Earlier, v.ClearedAt, v.HasAlert = o.earlier.Deferral.Rejection, a.clearedAt(), a.Problem != nil
	v.ResumedAt = a.Times.resumedAt(v.At)
	v.AcceptedAt = a.Times.acceptedAt[o.server.Addr.Addr()] // another host's deliveries do not show that this one works
	v.isAboutUser = a.Policy.HasUsers && o.IsAboutUser()
	wasAccepted := false
	if v.isAboutUser { // nor do those for another domain, because the server may lack all users of this one
		h := a.history(o.To)
		wasAccepted = h.Known
		inDomain := h.LastAt.Add(time.Second) // it is by the leader's clock; the route's time gives the exact order
		v.AcceptedAt = min(v.AcceptedAt, max(inDomain, a.rejections.domains[o.To.Domain()]))
	}
	v.Reason = rejection.ReasonFor(o.Classified, o.job.Msg.Size, wasAccepted)
	// A smarthost has no mailboxes. It passes on the reply of the destination, whose own 5xx would bounce at once. Only the
	// status tells a full mailbox from the sender's quota at the smarthost, which a probe would pass.
	mayPassOnReply := !a.Policy.HasUsers && o.Stage == replyclass.Rcpt && v.Reason == rejection.Other
	if mayPassOnReply && o.Status == (mail.Status{5, 2, 2}) {
		v.Reason = rejection.UnknownUser
	}
	v.IsConfirmed = v.Reason == rejection.Size && v.isOnNewConn
	bounces, v.record = v.Decide()
	return bounces
}

// clearedAt returns the time up to which rejections no longer count.
func (a *Attempt) clearedAt() mail.Time { return max(a.Times.RecoveredAt, a.routeChangedAt-1) }

// decide gives a rejection its status, or lets it wait for the acceptance of another user.
func (a *Attempt) decide(o *outcome) {
	v := &o.verdict
	bounces := a.bounces(o)
	isTrusted := !v.isInconclusive && !a.isAmbiguous(o)
	if !v.isShared {
		a.suspectServer(o)
	}
	if isTrusted && !v.isShared {
		a.rejections.recordAnswer(o)
	}
	if !isTrusted || bounces || !a.rejections.await(o) {
		a.settle(o, bounces && isTrusted)
	}
}

// settle sets the final result of a rejection.
func (a *Attempt) settle(o *outcome, bounces bool) {
	v, r := &o.verdict, &o.result
	a.rejections.forgetBlame(&o.earlier.Deferral)
	if bounces {
		r.Status = spool.Failed
		a.suspectAddress(o)
		return
	}
	r.Status, r.Deferral.Rejection = spool.Deferred, v.record
	a.Times.recordRejection(v.At)
	a.blame(o.job, v.record, o)
	hasOthers := v.isGroup || o.job.batches > 0
	if a.isLateRejection(o) && hasOthers {
		if o.job.batches > 1 && a.isAmbiguous(o) { // the next copy is for another group
			r.Deferral.History.Backoffs = 0
		}
		r.Deferral.LateRejections = o.nextLateCount()
		r.Fault = fault.LateRejection
	}
}

// noteResent records a rejection whose job is sent again at once. An earlier record for the same reason is kept, so that both
// rejections count as one.
func (a *Attempt) noteResent(o *outcome, c *conn) {
	if v := &o.verdict; o.isRejected() && c.policy.Trust == BouncesByRule {
		v.At = a.Times.tick(a.now)
		if a.bounces(o); v.record.First == v.At {
			o.result.Deferral.Rejection = v.record
			a.Times.recordRejection(v.At)
		}
	}
}

// storedOutcome returns a recipient's last reply to RCPT as if the host that last accepted mail had repeated it.
func (a *Attempt) storedOutcome(j *Job, to *spool.Recipient) *outcome {
	server := &Server{Name: a.State.LastRemote, Addr: netip.AddrPortFrom(a.Times.acceptedBy, 0)}
	o := &outcome{Reply: Reply{To: to.Address, Classified: replyclass.Of(replyclass.Rcpt, to.LastReply)}, job: j, earlier: to, server: server}
	o.verdict.At = a.Times.tick(a.now)
	return o
}

// stillCounts reports whether a recipient has rejections that the next one could turn into a bounce.
func (a *Attempt) stillCounts(to spool.Recipient) bool {
	first := to.Deferral.Rejection.First
	return first != 0 && first > a.clearedAt()
}

// learnRejection takes note of a recipient that an earlier attempt has left queued.
func (a *Attempt) learnRejection(j *Job, to *spool.Recipient) {
	d := &to.Deferral
	if !d.History.IsRejected && d.Rejection.First == 0 {
		return
	}
	a.Times.RejectedAt = max(a.Times.RejectedAt, d.At)
	// A rejected address may wait hours for its turn. A limit on volume ends by itself, so only a repetition counts.
	stands := isRejectedAddress(d) && d.Scope == spool.ScopeNone && !d.History.AtFallback
	var last *outcome
	if stands && d.Rejection.Reason == rejection.Client && a.rejections.lastBlame == nil {
		last = a.storedOutcome(j, to)
	}
	a.blame(j, d.Rejection, last)
}

// blame counts a queued copy if its rejection concerns bsmtpd. last is that rejection, or nil if it may no longer stand.
func (a *Attempt) blame(j *Job, record rejection.Record, last *outcome) {
	r := &a.rejections
	if record.Reason != rejection.Client {
		return
	}
	r.blamed++
	if j.isForged || record.First <= a.clearedAt() { // a server is right to reject a forged sender
		return
	}
	r.blamedSince = Earliest(r.blamedSince, record.First)
	if last != nil {
		r.lastBlame = last
	}
}

// forgetBlame undoes the count of a copy that has a new result.
func (r *rejections) forgetBlame(earlier *spool.Deferral) {
	if earlier.Rejection.Reason == rejection.Client {
		r.blamed = max(r.blamed-1, 0)
	}
}

// PartialProblem returns the partial problem to report, or nil. remains is false if no such mail stays queued.
func (a *Attempt) PartialProblem() (_ *spool.DeliveryProblem, remains bool) {
	r := &a.rejections
	// An operator who retries the mail is looking for the cause.
	isConfirmed := a.Cause == spool.CauseOperator && r.blamedSince < a.began
	isDue := isConfirmed || a.now.Sub(r.blamedSince) >= partialProblemDelay
	if r.lastBlame == nil || r.blamed == 0 || r.blamedSince <= a.clearedAt() || !isDue || !a.IsFinalized {
		return nil, r.blamed > 0
	}
	reason := r.lastBlame.problemReason(r.lastBlame.Class)
	reason.IsPartial = true
	return &spool.DeliveryProblem{Since: r.blamedSince, Rejection: *reason}, true
}
