package spool

import (
	"cmp"
	"time"

	"bsmtpd/mail"
)

// This file holds the retry rules, which doc/design/queue.md shows as a table.

// FirstFastRetry is the delay between the start of a failed attempt and the first fast retry (guarantee B31).
const FirstFastRetry = 5 * time.Second

// LivenessTimeout is how long a connection may make no progress after a login or an operator's request, which suggest
// that its link is gone. Sending one chunk of a body takes almost this long on the slowest links.
const LivenessTimeout = 30 * time.Second

// routeEvent is something that can change a route's next attempt.
type routeEvent struct {
	kind    eventKind
	cause   Cause     // for eventTrigger and eventLateTrigger
	at      mail.Time // for eventLateTrigger
	attempt *Attempt  // for eventAttempt
}

type eventKind uint8

const (
	eventAttempt     eventKind = iota // an attempt has ended
	eventTrigger                      // the whole queue was made due
	eventLateTrigger                  // the same at a later time
	eventNewMail
	eventLogin
	eventDebouncedLogin
	eventLogout
	eventETRN
)

// routeContext holds the inputs of the retry rules that all routes of a queue share.
type routeContext struct {
	*Settings
	now              mail.Time
	isOutbound       bool
	lastLogin        mail.Time // as in Queue
	lastLoginTrigger mail.Time
	offlineSince     mail.Time // see Txn.OfflineSince
	hasBounds        bool      // see BoundsVersion
}

// after returns the state of a route after an event, including its next attempt. It is a pure function.
func (r RouteState) after(e routeEvent, c *routeContext) RouteState {
	isWaiting := r.Failing && r.Next != 0
	switch e.kind {
	case eventAttempt:
		r.endAttempt(e.attempt, c)
	case eventTrigger:
		if r.IsDue(c.now) && !e.cause.Properties().Request { // a running attempt may already serve r.Cause
			e.cause = MoreUrgent(r.Cause, e.cause)
		}
		r.Next, r.Cause = c.now, e.cause
	case eventLateTrigger:
		if r.Next != 0 {
			r.advance(e.at, e.cause)
		}
	case eventNewMail: // guarantee B30
		if isWaiting && !r.lacksLine(c) {
			r.advance(max(r.LastAttempt.Add(NewMailBackoff(*c.Settings, r.Failures)), c.now), CauseBackoff)
		}
	case eventLogin:
		r.Failing, r.Failures = false, 0
	case eventDebouncedLogin:
		if isWaiting {
			r.advance(r.nextFastRetry(c), CauseFastRetry)
		}
	case eventLogout:
		if isWaiting && r.Cause == CauseFastRetry && !r.WorksOffline {
			r.Next, r.Cause = NextAccountRetry(*c.Settings, r.LastAttempt, c.now), CauseTimer
		}
	case eventETRN:
		if !c.isOutbound && r.nextFastRetry(c) == 0 {
			r.Failures = 0
		}
	}
	return r
}

// advance moves the next attempt to an earlier time. It ignores a time of 0.
func (r *RouteState) advance(at mail.Time, cause Cause) {
	isEarlier := r.Next == 0 || at < r.Next
	if at != 0 && isEarlier {
		r.Next, r.Cause = at, cause
	}
}

// lacksLine reports whether the route is probably unreachable because the customer is offline.
func (r *RouteState) lacksLine(c *routeContext) bool { return c.offlineSince != 0 && !r.WorksOffline }

// endAttempt records an attempt and schedules the next one.
func (r *RouteState) endAttempt(a *Attempt, c *routeContext) {
	trigger := CauseNone // a trigger that arrived during the attempt, which may not have covered it
	if r.Next != a.Due && r.IsDue(c.now) {
		trigger = r.Cause
	}
	dueCause := r.Cause
	r.recordAttempt(a, c)
	fastRetry := r.fastRetryAfterDeferral(a, c)
	if c.hasBounds {
		r.FastRetryAt = fastRetry
	}
	r.Next, r.Cause = 0, CauseNone
	failed := a.Outcome.IsFailure()
	switch {
	case trigger.IsUrgent(), trigger == CauseNew && failed:
		r.advance(c.now, trigger)
	case failed && c.isOutbound:
		r.advance(a.Began.Add(OutboundBackoff(*c.Settings, r.Failures)), CauseTimer)
	case failed:
		r.advance(a.Began.Add(c.Retry), CauseTimer)
		r.advance(r.fastRetryAfterFailure(a, c), CauseFastRetry)
	case a.Unfinished:
		r.advance(c.now, CauseNew)
	case a.Empty:
	case c.isOutbound:
		r.advance(cmp.Or(a.EarliestRetry, a.Began.Add(c.Retry)), CauseTimer)
	default:
		r.advance(r.RetryAt, CauseTimer) // guarantee B3
		r.advance(a.EarliestRetry, CauseTimer)
		if a.Cause == CauseNew && a.Due > a.Began { // it may have read only the new mail
			r.advance(a.afterPause(a.Due, c), dueCause)
		}
		r.advance(fastRetry, CauseFastRetry)
	}
}

// recordAttempt updates everything but the next attempt.
func (r *RouteState) recordAttempt(a *Attempt, c *routeContext) {
	wasUnreachable := r.Failing && r.LastOutcome == OutcomeFailed
	r.recordFindings(a, c)
	r.recordDowntime(a, c)
	r.scheduleRegularRetry(a, c)
	if a.Empty { // the next message starts afresh
		r.Failing, r.Failures = false, 0
	}
	if a.Outcome.IsInconclusive() {
		r.recordInconclusive(a)
		return
	}
	r.LastAttempt, r.LastCause = a.Began, a.Cause
	r.recordOutcome(a)
	if a.Progress.WasCutOff && c.hasBounds {
		r.LastOutcome = OutcomeLost
	}
	r.Failing = a.Outcome.IsFailure()
	r.Failures = r.countFailures(a, wasUnreachable, c)
	r.learnWorksOffline(a, c)
}

// recordFindings stores what only the session can determine.
func (r *RouteState) recordFindings(a *Attempt, c *routeContext) {
	r.HasProblem = a.HasProblem
	r.HasSkipped = a.HasSkipped
	r.LastSuccess = min(a.LastSuccess, c.now)
	wouldHaveFailed := a.Outcome.IsInconclusive() && r.lacksLine(c)
	if a.Progress.Refusals != nil && c.hasBounds && !wouldHaveFailed {
		r.Refusals = *a.Progress.Refusals
	}
	learned := a.Progress.Concurrency
	if learned == nil || !c.hasBounds {
		return
	}
	isNewSilence := learned.WentSilent && learned.RefusedUntil != r.Concurrency.RefusedUntil
	lineDropped := r.lacksLine(c) || c.lastLogin > a.Began
	if !isNewSilence || !lineDropped { // otherwise no ban is needed to explain it
		r.Concurrency = *learned
	}
}

// scheduleRegularRetry sets RetryAt. Only an attempt that covers the deferred mail moves it, so that steady new mail
// cannot postpone it (guarantee B3).
func (r *RouteState) scheduleRegularRetry(a *Attempt, c *routeContext) {
	isRegular := a.Cause.IsUrgent() || r.RetryAt <= a.Began
	switch {
	case a.Empty:
		r.RetryAt = 0
	case isRegular && !c.isOutbound:
		r.RetryAt = a.Began.Add(c.Retry)
	}
}

// recordInconclusive records an attempt that has revealed nothing about the server.
func (r *RouteState) recordInconclusive(a *Attempt) {
	if a.Empty {
		return
	}
	if !a.Unfinished { // mail must not expire because of an attempt that was stopped
		r.LastAttempt, r.LastCause = a.Began, a.Cause
	}
	explainsWaiting := r.Failing || r.Refusals != Refusals{} // the last error does
	if !explainsWaiting {
		r.recordOutcome(a)
	}
}

func (r *RouteState) recordOutcome(a *Attempt) {
	r.LastOutcome, r.LastReason = a.Outcome, truncateText(a.Reason)
	r.LastFault = a.Fault
	r.LastRemote, r.LastBanner = truncateText(a.Remote), truncateText(a.Banner)
}

// countFailures returns the route's position in the series of fast retries. Progress restarts the series, because a
// server that is starting or limits its rate will soon accept more.
func (r *RouteState) countFailures(a *Attempt, wasUnreachable bool, c *routeContext) int {
	isFutileRequest := a.Cause.Properties().Request && !a.Progress.Delivered
	isOnlyNewMail := a.Cause == CauseNew && !r.IsFastRetryDue(a.Began)
	isUnscheduled := isOnlyNewMail || isFutileRequest
	mayRestart := a.Cause != CauseFastRetry || a.Began < c.lastLoginTrigger.Add(c.Retry) // so that the series of a flapping server ends
	switch {
	case !r.Failing && !a.Progress.Deferred:
		return 0
	case !r.Failing && wasUnreachable && mayRestart:
		return 1
	case !r.Failing && isUnscheduled: // it neither uses up nor restarts the fast retries of a reachable server
		return max(r.Failures, 1)
	case a.Progress.Delivered && !c.isOutbound:
		return 1
	}
	return r.Failures + 1
}

// learnWorksOffline records whether the route depends on the customer's line, because a logout pauses the fast retries
// only of such routes.
func (r *RouteState) learnWorksOffline(a *Attempt, c *routeContext) {
	wasOffline := c.offlineSince != 0 && c.offlineSince < a.Began
	if wasOffline && a.Progress.Delivered {
		r.WorksOffline = true
	} else if wasOffline && r.Failing && r.nextFastRetry(c) == 0 {
		r.WorksOffline = false
	}
}

// IsFastRetryDue reports whether an attempt serves as the fast retry of deferred mail, whatever its cause.
func (r *RouteState) IsFastRetryDue(now mail.Time) bool {
	return r.FastRetryAt != 0 && r.FastRetryAt <= now
}

// fastRetryAfterDeferral returns the time of the next extra attempt for deferred mail, or 0 if there is none. An attempt
// for new mail resends nothing, so it keeps the one that was scheduled.
func (r *RouteState) fastRetryAfterDeferral(a *Attempt, c *routeContext) mail.Time {
	var first RouteState
	first.advance(a.Progress.EarlyRetry, CauseFastRetry)
	if a.Progress.Deferred {
		at := r.nextFastRetry(c)
		if at != 0 && c.hasBounds { // a server that has delayed its replies needs a pause too
			at = max(at, c.now.Add(FirstFastRetry))
		}
		first.advance(at, CauseFastRetry)
	}
	if a.Cause == CauseNew && r.FastRetryAt > a.Began && !a.Empty {
		first.advance(r.FastRetryAt, CauseFastRetry)
	}
	return a.afterPause(first.Next, c)
}

// afterPause postpones a retry that would cut short the pause after a. It keeps 0, which means none. New mail that
// is delivered postpones nothing, because a steady flow could then prevent all fast retries.
func (a *Attempt) afterPause(at mail.Time, c *routeContext) mail.Time {
	mayRecur := a.Cause == CauseNew && a.Progress.Delivered
	if at != 0 && a.Progress.IsPaused && !mayRecur && c.hasBounds {
		return max(at, c.now.Add(FirstFastRetry))
	}
	return at
}

// fastRetryAfterFailure returns the time of the fast retry that follows a failed attempt, or 0 if there is none.
func (r *RouteState) fastRetryAfterFailure(a *Attempt, c *routeContext) mail.Time {
	// A server that rejects everything needs a repair, and may ban a client that repeats a failed login.
	rejectsAll := r.HasProblem && r.LastBanner != "" && !a.Progress.Delivered && !a.Progress.Deferred
	wasAlive := c.lastLogin != 0 || r.LastSuccess != 0 || a.Progress.Delivered || a.Cause == CauseETRN || a.Cause == CauseFastRetry
	stalledAtLogin := a.Began < c.lastLogin && c.now.Sub(a.Began) >= LivenessTimeout
	switch {
	case rejectsAll, !wasAlive, r.lacksLine(c):
		return 0
	case stalledAtLogin:
		return c.now
	}
	return r.nextFastRetry(c)
}

// nextFastRetry returns the time of the next fast retry, or 0 if the delay has reached Settings.Retry. Each failure
// doubles the delay. It grows no faster than the time since the login or delivery, so that attempts outside the
// series, such as an operator's, do not use up its steps.
func (r *RouteState) nextFastRetry(c *routeContext) mail.Time {
	start := c.lastLoginTrigger
	if r.Failing { // otherwise the delivery may have been for another recipient
		start = max(start, r.LastSuccess)
	}
	elapsed := max(0, r.LastAttempt.Sub(start))
	delay := min(backoff(FirstFastRetry, c.Retry, r.Failures), FirstFastRetry+min(elapsed, c.Retry))
	if delay >= c.Retry {
		return 0
	}
	return max(r.LastAttempt.Add(delay), c.now)
}

// NextAccountRetry returns when an account queue is retried after an attempt that started at began. That is
// Settings.Retry later (guarantee B3), but not before now.
func NextAccountRetry(s Settings, began, now mail.Time) mail.Time {
	return max(began.Add(s.Retry), now)
}

// minNewMailBackoff is the result of NewMailBackoff after one failed attempt.
const minNewMailBackoff = 30 * time.Second

// NewMailBackoff returns how long new mail waits after the start of the nth consecutive failed attempt on an account
// queue. It doubles from 30 seconds up to Settings.Retry.
func NewMailBackoff(s Settings, n int) time.Duration { return backoff(minNewMailBackoff, s.Retry, n) }

// RejectionBackoff returns the delay of a customer's message after its nth rejection or lost final reply. It doubles
// from Settings.Retry up to Settings.SweepInterval.
func RejectionBackoff(s Settings, n int) time.Duration {
	return backoff(s.Retry, max(s.Retry, s.SweepInterval), n)
}

// OutboundBackoff returns the delay after the nth consecutive failed attempt on an outbound queue. It doubles from
// OutboundRetryMin up to OutboundRetryMax. (RFC 5321 section 4.5.4.1 recommends 30 minutes or more after the first
// hours.)
func OutboundBackoff(s Settings, n int) time.Duration {
	return backoff(s.OutboundRetryMin, s.OutboundRetryMax, n)
}

// backoff returns first, doubled n-1 times, but at most limit.
func backoff(first, limit time.Duration, n int) time.Duration {
	d := first
	for ; n > 1 && d < limit; n-- {
		d *= 2
	}
	return min(d, limit)
}

// nextRetry returns when a queue is due again after a failed attempt.
func nextRetry(s Settings, q *Queue, now mail.Time) mail.Time {
	if q.Name.IsOutbound() {
		return max(q.LastAttempt.Add(OutboundBackoff(s, q.Failures)), now)
	}
	return NextAccountRetry(s, q.LastAttempt, now)
}
