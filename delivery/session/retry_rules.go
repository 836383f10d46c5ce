package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// maxTransfers is how often a message's data is sent to a customer's server in the retry interval after its first
	// transfer or a login. The last one is kept for after EarlyRetryDelay.
	maxTransfers = 4
	// largeMessage is the size from which a wasted transfer matters on a slow line.
	largeMessage = 64 << 10
)

// readiness is the condition on which an attempt sends a recipient's message. Lower values go first.
type readiness uint8

const (
	untried    readiness = iota
	due                  // it is sent unless the attempt pauses
	optional             // it is sent unless the server has just refused other mail
	ifReleased           // it is sent if the server accepts other mail that it had refused
	notDue
)

// retryRules decides from the stored state which deferred mail an attempt may send. It never reads a reply's text.
type retryRules struct {
	a         *attempt
	lastLogin mail.Time // the last login that was not debounced

	// A round begins with a regular retry or a request, and covers all mail that was deferred before.
	roundStart  mail.Time
	startsRound bool
	isFast      bool // the attempt serves as a fast retry
}

func newRetryRules(a *attempt, lastLogin mail.Time) retryRules {
	rr := retryRules{a: a, lastLogin: lastLogin, roundStart: a.began, startsRound: a.cause.IsUrgent()}
	rr.isFast = a.cause == spool.CauseFastRetry || a.cause == spool.CauseBackoff || a.state.IsFastRetryDue(a.began)
	if !a.schedulesRoutes() {
		return rr
	}
	rr.startsRound = rr.startsRound || a.state.RetryAt <= a.began
	if !rr.startsRound {
		rr.roundStart = a.state.RetryAt.Add(-a.deps.Settings.Retry)
	}
	return rr
}

// isOnlyNewMail reports whether no retry was scheduled for the time of the attempt.
func (rr *retryRules) isOnlyNewMail() bool { return !rr.startsRound && !rr.isFast }

// overrides reports whether an operator's request or a change of route cancels what the server refused at a time.
func (rr *retryRules) overrides(refusedAt mail.Time) bool {
	isOtherRoute := refusedAt != 0 && refusedAt < rr.a.routeChangedAt()
	return rr.a.cause == spool.CauseOperator || isOtherRoute
}

// isExempt reports whether no limit or delay applies to a recipient of m.
func (rr *retryRules) isExempt(m *spool.Message, d *spool.Deferral) bool {
	return m.RetryAt == 0 || rr.overrides(d.At)
}

// readiness returns the condition for sending m to a recipient at the main route.
func (rr *retryRules) readiness(m *spool.Message, r *spool.Recipient) readiness {
	if r.Deferral.History.AtFallback && !rr.isOnlyNewMail() {
		return due
	}
	return rr.readinessAtLastServer(m, r)
}

// readinessAtLastServer returns the condition for sending m to the server that has last refused the recipient.
func (rr *retryRules) readinessAtLastServer(m *spool.Message, r *spool.Recipient) readiness {
	d := &r.Deferral
	switch {
	case !wasTried(*r):
		return untried
	case rr.isExempt(m, d):
		return due
	case !rr.mayTransfer(d):
		if rr.joinsFastRetry(d) && d.History.Transfers <= maxTransfers {
			return ifReleased
		}
		return notDue
	case rr.isDue(m, r):
		return due
	case rr.joinsFastRetry(d), rr.mayBeRepaired(r):
		return optional
	case d.History.IsRejected:
		return ifReleased
	}
	return notDue
}

// isDue reports whether a recipient's regular or early retry has come.
func (rr *retryRules) isDue(m *spool.Message, r *spool.Recipient) bool {
	a, d := rr.a, &r.Deferral
	now := a.now()
	isEarlyRetry := d.EarlyAt != 0 && d.EarlyAt <= now
	switch {
	case d.History.Backoffs > 1:
		return rr.hasPassed(d.RetryAt, rr.roundStart) && !rr.isOnlyNewMail()
	case awaitsWaitingTime(d) && !a.cause.Properties().Online:
		return rr.hasPassed(d.RetryAt, now) && !rr.isOnlyNewMail()
	case rr.startsRound:
		return true
	case !a.schedulesRoutes():
		return isEarlyRetry || regularRetry(m, d) <= now
	}
	missedRound := d.At < rr.roundStart // its first attempt has failed or paused
	needsExtraAttempt := isEarlyRetry || missedRound
	return rr.isFast && needsExtraAttempt
}

// hasPassed reports whether a retry time has come. Regular retries are not exactly one interval apart.
func (rr *retryRules) hasPassed(retryAt, now mail.Time) bool {
	return retryAt <= now.Add(rr.a.deps.Settings.Retry/100)
}

// awaitsFastRetry reports whether a recipient was deferred for a reason that may end within seconds.
func (rr *retryRules) awaitsFastRetry(d *spool.Deferral) bool {
	if !rr.a.schedulesRoutes() {
		return d.Scope == spool.ScopeConnection
	}
	hasSeries := rr.a.state.Failures > 0 || isRejectedAddress(d) // the addressRation has its own series
	return d.Scope > spool.ScopeMessage && d.History.Backoffs <= 1 && hasSeries
}

func (rr *retryRules) joinsFastRetry(d *spool.Deferral) bool {
	return rr.isFast && rr.awaitsFastRetry(d)
}

// mayBeRepaired reports whether a customer whose server rejects all mail before its data has asked for delivery.
func (rr *retryRules) mayBeRepaired(r *spool.Recipient) bool {
	isBeforeData := stageOf(&r.Deferral) < replyclass.EndOfData
	return r.LastReply.Permanent() && isBeforeData && rr.a.state.HasProblem && rr.a.cause.Properties().Request
}

func stageOf(d *spool.Deferral) replyclass.Stage { return replyclass.Stage(d.History.Stage) }

// isCostly reports whether a large message has failed after its transfer.
func isCostly(m *spool.Message, d *spool.Deferral) bool {
	return m.Size >= largeMessage && stageOf(d) == replyclass.EndOfData
}

// isRejectedAddress reports whether the recipient's last reply was a 5xx to RCPT.
func isRejectedAddress(d *spool.Deferral) bool {
	return d.History.IsRejected && stageOf(d) == replyclass.Rcpt
}

// countTransfers returns h after n further transfers. A login restarts the count.
func (rr *retryRules) countTransfers(h spool.RetryHistory, n int) spool.RetryHistory {
	switch {
	case h.TransfersSince == 0 && n > 0:
		h.TransfersSince = rr.a.now()
	case h.TransfersSince != 0 && h.TransfersSince < rr.lastLogin:
		h.Transfers = 0
		h.TransfersSince = rr.lastLogin
	}
	h.Transfers += n
	return h
}

// transfersEnd returns the end of the period to which maxTransfers applies.
func (rr *retryRules) transfersEnd(h *spool.RetryHistory) mail.Time {
	return h.TransfersSince.Add(rr.a.deps.Settings.Retry)
}

// mayTransfer reports whether the limit on transfers allows another.
func (rr *retryRules) mayTransfer(d *spool.Deferral) bool {
	h := rr.countTransfers(d.History, 0)
	now := rr.a.now()
	greylistingEnd := h.TransfersSince.Add(EarlyRetryDelay)
	switch {
	case h.Transfers == 0:
		return true
	case now >= rr.transfersEnd(&h):
		isPlainTransfer := stageOf(d) == replyclass.EndOfData && h.Backoffs <= 1
		return !isPlainTransfer || rr.hasPassed(d.RetryAt, now) || rr.a.cause == spool.CauseSweep
	case now < greylistingEnd:
		return h.Transfers < maxTransfers-1
	}
	return h.Transfers < maxTransfers || d.At < greylistingEnd
}

// mayResend reports whether the limit on transfers allows sending the data of a refused job again at once.
func (rr *retryRules) mayResend(j *job) bool {
	now := rr.a.now()
	d := spool.Deferral{At: now, RetryAt: now.Add(rr.a.deps.Settings.Retry)}
	d.History = rr.countTransfers(j.to[0].Deferral.History, int(j.transfers.Load()))
	return now < rr.transfersEnd(&d.History) && rr.mayTransfer(&d)
}

// nextExtraRetry returns when a waiting recipient needs an attempt between the regular retries, or 0.
func (rr *retryRules) nextExtraRetry(d *spool.Deferral) mail.Time {
	now := rr.a.now()
	if d.EarlyAt > now {
		return d.EarlyAt
	}
	missesRound := d.At < rr.roundStart && d.History.Backoffs <= 1
	if end := rr.transfersEnd(&d.History); missesRound && end > now {
		return end
	}
	return 0
}

// delay returns the time from a failure to the next regular retry of a customer's mail.
func (rr *retryRules) delay(h *spool.RetryHistory) time.Duration {
	return spool.RejectionBackoff(rr.a.deps.Settings, h.Backoffs)
}
