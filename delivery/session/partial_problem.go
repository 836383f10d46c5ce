package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
	"bsmtpd/spool"
)

// partialProblemDelay is how long rejections that concern bsmtpd must last to be a problem. It ends with the first regular
// retry, so that the notice can follow after half an hour.
const partialProblemDelay = 19 * time.Minute

// partialProblem tracks the mail that stays queued for rejection.Client, such as mail that fails a server's SPF check.
// It raises no other alert, because other mail is delivered.
type partialProblem struct {
	copies int       // that stay queued, as far as the attempt knows
	since  mail.Time // the first of their rejections that still counts
	last   *refusal  // the last such rejection that is known to stand
}

// add counts a copy of m. last is its latest rejection, or nil if that may no longer stand.
func (p *partialProblem) add(m *spool.Message, record rejection.Record, clearedAt mail.Time, last *refusal) {
	if record.Reason != rejection.Client {
		return
	}
	p.copies++
	if m.IsForged() || record.First <= clearedAt { // a server is right to reject a forged sender
		return
	}
	p.since = earliest(p.since, record.First)
	if last != nil {
		p.last = last
	}
}

// forget undoes the count of a copy that has a new result.
func (p *partialProblem) forget(record rejection.Record) {
	if record.Reason == rejection.Client {
		p.copies = max(p.copies-1, 0)
	}
}

// partialProblem returns the problem to report, or nil. remains is false if no such mail stays queued.
func (rj *rejectionJudge) partialProblem() (_ *spool.DeliveryProblem, remains bool) {
	rj.mu.Lock()
	defer rj.mu.Unlock()
	a, p := rj.a, &rj.blamesUs
	if p.last == nil || p.copies == 0 || p.since <= rj.clearedAt() {
		return nil, p.copies > 0
	}
	// An operator who retries the mail is looking for the cause.
	isConfirmed := a.cause == spool.CauseOperator && p.since < a.began
	hasLasted := a.now().Sub(p.since) >= partialProblemDelay
	isDue := isConfirmed || hasLasted
	if !isDue || !a.storesRejections() {
		return nil, true
	}
	reason := a.problemReason(p.last, p.last.class())
	reason.IsPartial = true
	return &spool.DeliveryProblem{Since: p.since, Rejection: *reason}, true
}
