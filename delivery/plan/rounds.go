package plan

import (
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file decides from the stored state which deferred mail an attempt may send. It never reads a reply's text.

// maxTransfers is how often a message's data is sent to a customer's server in the retry interval after its first transfer or
// a login. The last one is kept for after earlyRetryDelay.
const maxTransfers = 4

// readiness is the condition on which an attempt sends a recipient's message. Lower values go first.
type readiness uint8

const (
	untried    readiness = iota
	due                  // it is sent unless the attempt pauses
	optional             // it is sent unless the server has just refused other mail
	ifReleased           // it is sent if the server accepts other mail that it had refused
	notDue
)

// rounds places an attempt in its route's schedule. A round begins with a regular retry or a request, and covers all mail
// that was deferred before.
type rounds struct {
	start       mail.Time
	startsRound bool
	isFast      bool // the attempt serves as a fast retry
}

func newRounds(a *Attempt) rounds {
	r := rounds{start: a.began, startsRound: a.Cause.IsUrgent()}
	r.isFast = a.Cause == spool.CauseFastRetry || a.Cause == spool.CauseBackoff || a.State.IsFastRetryDue(a.began)
	if !a.Policy.SchedulesRoute {
		return r
	}
	r.startsRound = r.startsRound || a.State.RetryAt <= a.began
	if !r.startsRound {
		r.start = a.State.RetryAt.Add(-a.Settings.Retry)
	}
	return r
}

func (r *rounds) isOnlyNewMail() bool { return !r.startsRound && !r.isFast }

// overrides reports whether an operator's request or a change of route cancels what the server refused at a time.
func (a *Attempt) overrides(refusedAt mail.Time) bool {
	isOtherRoute := refusedAt != 0 && refusedAt < a.routeChangedAt
	return a.Cause == spool.CauseOperator || isOtherRoute
}

// isExempt reports whether no limit or delay applies to a recipient of m.
func (a *Attempt) isExempt(m *spool.Message, d *spool.Deferral) bool {
	return m.RetryAt == 0 || a.overrides(d.At)
}

// readiness returns the condition for sending m to a recipient at the main route.
func (a *Attempt) readiness(m *spool.Message, r *spool.Recipient) readiness {
	if r.Deferral.History.AtFallback && !a.rounds.isOnlyNewMail() {
		return due
	}
	return a.readinessAtLastServer(m, r)
}

// readinessAtLastServer returns the condition for sending m to the server that has last refused the recipient.
func (a *Attempt) readinessAtLastServer(m *spool.Message, r *spool.Recipient) readiness {
	d := &r.Deferral
	switch {
	case !WasTried(*r):
		return untried
	case a.isExempt(m, d):
		return due
	case !a.mayTransfer(d):
		if a.joinsFastRetry(d) && d.History.Transfers <= maxTransfers {
			return ifReleased
		}
		return notDue
	case a.isDue(m, d):
		return due
	case a.joinsFastRetry(d), a.mayBeRepaired(r):
		return optional
	case d.History.IsRejected:
		return ifReleased
	}
	return notDue
}

// isDue reports whether a recipient's regular or early retry has come.
func (a *Attempt) isDue(m *spool.Message, d *spool.Deferral) bool {
	r := &a.rounds
	isEarlyRetry := d.EarlyAt != 0 && d.EarlyAt <= a.now
	switch {
	case d.History.Backoffs > 1:
		return a.hasPassed(d.RetryAt, r.start) && !r.isOnlyNewMail()
	case awaitsWaitingTime(d) && !a.Cause.Properties().Online:
		return a.hasPassed(d.RetryAt, a.now) && !r.isOnlyNewMail()
	case r.startsRound:
		return true
	case !a.Policy.SchedulesRoute:
		return isEarlyRetry || a.regularRetry(m, d) <= a.now
	case !r.isFast:
		return false
	}
	missedRound := d.At < r.start // its first attempt has failed or paused
	return isEarlyRetry || missedRound
}

// regularRetry returns when a recipient of m is due in any attempt. The recipients of outbound mail stay together.
func (a *Attempt) regularRetry(m *spool.Message, d *spool.Deferral) mail.Time {
	if m.RetryAt == 0 || a.Policy.IsShared {
		return min(m.RetryAt, d.RetryAt)
	}
	return d.RetryAt
}

// hasPassed reports whether a retry time has come. Regular retries are not exactly one interval apart.
func (a *Attempt) hasPassed(retryAt, now mail.Time) bool {
	return retryAt <= now.Add(a.Settings.Retry/100)
}

// awaitsFastRetry reports whether a recipient was deferred for a reason that may end within seconds.
func (a *Attempt) awaitsFastRetry(d *spool.Deferral) bool {
	if !a.Policy.SchedulesRoute {
		return d.Scope == spool.ScopeConnection
	}
	hasSeries := a.State.Failures > 0 || isRejectedAddress(d) // the ration has its own series
	return d.Scope > spool.ScopeMessage && d.History.Backoffs <= 1 && hasSeries
}

func (a *Attempt) joinsFastRetry(d *spool.Deferral) bool {
	return a.rounds.isFast && a.awaitsFastRetry(d)
}

// mayBeRepaired reports whether a customer whose server rejects all mail before its data has asked for delivery.
func (a *Attempt) mayBeRepaired(r *spool.Recipient) bool {
	isBeforeData := stageOf(&r.Deferral) < replyclass.EndOfData
	return r.LastReply.Permanent() && isBeforeData && a.State.HasProblem && a.Cause.Properties().Request
}

func stageOf(d *spool.Deferral) replyclass.Stage { return replyclass.Stage(d.History.Stage) }

// isCostly reports whether a large message has failed after its transfer.
func isCostly(m *spool.Message, d *spool.Deferral) bool {
	return m.Size >= LargeMessage && stageOf(d) == replyclass.EndOfData
}

// isRejectedAddress reports whether the recipient's last reply was a 5xx to RCPT.
func isRejectedAddress(d *spool.Deferral) bool {
	return d.History.IsRejected && stageOf(d) == replyclass.Rcpt
}

// NeedsHistory reports whether Mail.Histories must cover a recipient.
func NeedsHistory(r *spool.Recipient) bool {
	return isRejectedAddress(&r.Deferral) || r.Deferral.LateRejections > 0
}

// countTransfers returns h after n further transfers. A login restarts the count.
func (a *Attempt) countTransfers(h spool.RetryHistory, n int) spool.RetryHistory {
	switch {
	case h.TransfersSince == 0 && n > 0:
		h.TransfersSince = a.now
	case h.TransfersSince != 0 && h.TransfersSince < a.LastLogin:
		h.Transfers = 0
		h.TransfersSince = a.LastLogin
	}
	h.Transfers += n
	return h
}

// transfersEnd returns the end of the period to which maxTransfers applies.
func (a *Attempt) transfersEnd(h *spool.RetryHistory) mail.Time {
	return h.TransfersSince.Add(a.Settings.Retry)
}

// mayTransfer reports whether the limit on transfers allows another.
func (a *Attempt) mayTransfer(d *spool.Deferral) bool {
	h := a.countTransfers(d.History, 0)
	greylistingEnd := h.TransfersSince.Add(earlyRetryDelay)
	switch {
	case h.Transfers == 0:
		return true
	case a.now >= a.transfersEnd(&h):
		isPlainTransfer := stageOf(d) == replyclass.EndOfData && h.Backoffs <= 1
		return !isPlainTransfer || a.hasPassed(d.RetryAt, a.now) || a.Cause == spool.CauseSweep
	case a.now < greylistingEnd:
		return h.Transfers < maxTransfers-1
	}
	return h.Transfers < maxTransfers || d.At < greylistingEnd
}

// mayTransferAgain reports whether the limit on transfers allows sending the data of a refused job again at once.
func (a *Attempt) mayTransferAgain(j *Job, to *spool.Recipient) bool {
	d := spool.Deferral{At: a.now, RetryAt: a.now.Add(a.Settings.Retry), History: a.countTransfers(to.Deferral.History, j.transfers)}
	return a.now < a.transfersEnd(&d.History) && a.mayTransfer(&d)
}

// recordNotDue records that a deferred recipient of m may stay queued without being tried.
func (a *Attempt) recordNotDue(m *spool.Message, d *spool.Deferral) {
	var extraAt mail.Time // when it needs an attempt between the regular retries
	missesRound := d.At < a.rounds.start && d.History.Backoffs <= 1
	if end := a.transfersEnd(&d.History); d.EarlyAt > a.now {
		extraAt = d.EarlyAt
	} else if missesRound && end > a.now {
		extraAt = end
	}
	a.recordWaiting(a.regularRetry(m, d), extraAt)
	awaitsRetry := a.awaitsFastRetry(d) || d.History.AtFallback
	if awaitsRetry && a.rounds.isOnlyNewMail() { // the series of fast retries continues
		a.wantsRetry = true
	}
}
