// Package plan decides what a delivery attempt does next. It has no I/O, clock, lock or goroutine. Package session is its
// driver: it passes each Event to Attempt.Step, and performs the actions that this returns.
//
// A message's recipients become a Job, which moves through these places:
//
//	Mail ──▶ order ──▶ ready ──▶ connection ──▶ Record
//	           ▲         ▲           │
//	           └─────────┴───────────┘  returned, resent, or held for the route's next address
//
// The transcripts in testdata show the behavior, in the format that transcript_test.go describes. doc/design/delivery.md
// explains it. Mail that the driver never passes on, because it is held or not due, counts through Keep, Abandon and Skip.
package plan

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

const (
	// LingerPoll is how often an attempt that waits for new mail checks whether others need its place.
	LingerPoll = 20 * time.Millisecond
	// tick is how often it checks its connections and loads, while time matters to them.
	tick = 100 * time.Millisecond

	// maxRemembered limits each map of recipients or replies.
	maxRemembered = 10_000
)

// Setup is what an attempt knows at its start.
type Setup struct {
	Policy   Policy
	Settings *spool.Settings
	Cause    spool.Cause

	State       spool.RouteState       // before the attempt
	Problem     *spool.DeliveryProblem // the route's alert, or nil
	Times       *Times
	LastLogin   mail.Time // the last one that was not debounced
	PrevAttempt mail.Time

	HasOwnRoute  bool // the route is not the account's, to which State.LastSuccess may belong
	CachesUsers  bool // the account has a recipient cache, and callouts need a connection
	DefersUnsent bool // if the route fails, a local connection defers the rest, because its queue has other next hops
	IsFinalized  bool // the cluster stores what spool.RejectionVersion has introduced

	MaxConnections int
	WindowMessages int
	WindowBytes    int64
	Linger         time.Duration
}

// Attempt delivers the mail of one route.
type Attempt struct {
	Setup
	Summary

	now, began     mail.Time
	routeChangedAt mail.Time
	actions        []Action
	wakeAt         mail.Time // of the pending Timer, or 0
	phase          phase
	lingerUntil    mail.Time // 0 unless it waits for new mail
	expectsMail    bool      // more mail may follow, as it rarely does after a customer's backlog

	queue      queue
	pool       pool
	failover   failover
	rounds     rounds
	scopes     scopes
	budget     budget
	ration     ration
	rejections rejections
	health     health
}

// phase is the state of an attempt as a whole.
type phase uint8

const (
	ended    phase = iota // or not yet started
	sending               // it reads, dials and sends
	failed                // no server is usable, and a local connection has a result for the remaining mail
	ending                // it starts no more messages, and closes its connections
	givingUp              // it waits for Unusable
)

// Summary is what an attempt has found out about its route's next attempt.
type Summary struct {
	IsInterrupted bool // it has not reached the end of its mail
	IsLost        bool // a connection broke, and the route is probably failing
	WasCutOff     bool // see spool.Progress
	WasReset      bool // a connection ended without a reply, even if only its message was deferred

	AwaitsMainRoute bool      // mail stays queued after the fallback
	HasWaiting      bool      // some mail stays queued
	EarliestRetry   mail.Time // see spool.Finish
	FirstUnanswered mail.ID   // the first message that stays queued without a schedule, or 0

	earlyRetry mail.Time // see spool.Progress
	wantsRetry bool      // see spool.Progress.Deferred
}

// Keep records that a message stays queued until the given time, or for the route's next retry if that is 0.
func (s *Summary) Keep(until mail.Time) {
	s.HasWaiting = true
	s.EarliestRetry = Earliest(s.EarliestRetry, until)
}

// Abandon records that a message got no result, and stays queued unchanged.
func (s *Summary) Abandon(id mail.ID) { s.FirstUnanswered = Earliest(s.FirstUnanswered, id) }

// Earliest returns the lower of two values, of which 0 means none.
func Earliest[T mail.Time | mail.ID](a, b T) T {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// New returns an attempt that NewMail starts.
func New(now mail.Time, s Setup) *Attempt {
	a := &Attempt{Setup: s, now: now, began: now}
	a.expectsMail = s.Cause == spool.CauseNew || s.Policy.IsShared
	a.queue.order.jobs.Compare = byPlace
	a.rounds = newRounds(a)
	a.budget.earlier = s.State.Refusals.Streak.Deferrals
	a.ration = newRation(a)
	a.health.streak = s.State.Refusals.Streak
	a.pool.size = newPoolSize(a)
	return a
}

// Step applies an event, and returns what to do next. The result is valid until the next call. now must never decrease.
func (a *Attempt) Step(now mail.Time, e Event) []Action {
	a.now = now
	a.actions = a.actions[:0]
	e.apply(a)
	if a.phase != ended && a.phase != givingUp {
		a.advance()
	}
	return a.actions
}

func (a *Attempt) do(action Action) { a.actions = append(a.actions, action) }

// advance does all that the current state allows.
func (a *Attempt) advance() {
	a.refill()
	for _, c := range a.pool.conns {
		a.fill(c)
	}
	a.failOverIfDue()
	a.loadNext()
	if a.isSending() && a.isDrained() && !a.lingers() {
		a.phase = ending
	}
	for _, c := range a.pool.conns {
		a.probeOrClose(c)
	}
	a.dial()
	if a.phase == ending && len(a.pool.conns) == 0 {
		a.end()
		return
	}
	a.setTimer()
}

func (a *Attempt) isSending() bool { return a.phase == sending || a.phase == failed }

// isDrained reports whether all mail that was read has its result.
func (a *Attempt) isDrained() bool { return a.isOutOfMail() && len(a.failover.held) == 0 }

// lingers reports whether a drained attempt waits for new mail, which would otherwise need a new session and connection.
func (a *Attempt) lingers() bool {
	if a.lingerUntil == 0 {
		a.lingerUntil = a.now.Add(a.Linger)
	}
	return a.expectsMail && a.takesNewMail() && a.now < a.lingerUntil
}

// takesNewMail reports whether an attempt that has been through its mail may go on with more. One with deferred mail must
// end soon, because only that schedules the retries.
func (a *Attempt) takesNewMail() bool {
	isOverdue := a.HasWaiting && a.Policy.SchedulesRoute && a.now.Sub(a.began) > spool.FirstFastRetry
	return !isOverdue && !a.budget.isPaused && !a.budget.leftUntried && !a.budget.needsOtherNode
}

// CanContinue reports whether NewMail may start an attempt again that has ended.
func (a *Attempt) CanContinue(now mail.Time) bool {
	a.now = now
	return a.Policy.CanReconnect && !a.IsInterrupted && a.takesNewMail()
}

func (NewMail) apply(a *Attempt) {
	hasBeenThrough := a.queue.isAtEnd && a.queue.order.isEmpty()
	switch {
	case a.phase == ended:
		a.phase = sending
	case !a.isSending(), a.phase == failed && !a.expectsMail, hasBeenThrough && !a.takesNewMail():
		return
	default:
		a.expectsMail = true
	}
	mayBePassed := func(j *Job) bool { return j.IsLarge() || !a.queue.order.precedesUnread(j) }
	if a.queue.isAtEnd && slices.ContainsFunc(a.queue.ready, mayBePassed) {
		a.reorder()
	}
	a.queue.isAtEnd = false
	a.lingerUntil = 0
}

func (e Timer) apply(a *Attempt) {
	a.wakeAt = 0
	if e.OthersWait && a.lingerUntil != 0 {
		a.lingerUntil = a.now
	}
	if l := &a.queue.loads; l.current != nil && l.delay+a.now.Sub(l.expectedAt) >= MaxStoreDelay {
		a.passStore()
	}
	a.checkDials()
}

func (Halt) apply(a *Attempt) {
	if a.phase != ended && a.phase != ending {
		a.interrupt()
	}
}

// interrupt ends the attempt without the rest of its mail.
func (a *Attempt) interrupt() {
	a.IsInterrupted = !a.isDrained()
	a.phase = ending
}

func (a *Attempt) setTimer() {
	after := tick
	switch {
	case a.lingerUntil != 0 && a.isSending():
		after = min(LingerPoll, a.Linger)
	case !a.pool.needsTimer() && a.queue.loads.current == nil:
		return
	}
	if at := a.now.Add(after); a.wakeAt == 0 || at < a.wakeAt {
		a.wakeAt = at
		a.do(Wake{after})
	}
}

// end records what still waits for something that will not happen in this attempt.
func (a *Attempt) end() {
	a.abandonJobs()
	a.deferUnknownUsers()
	a.phase = ended
	a.wakeAt = 0
	a.do(End{})
}

// Progress returns what the spool needs in order to schedule the route. isEmpty means that the route has no mail left.
func (a *Attempt) Progress(isEmpty, hasFailed bool) spool.Progress {
	p := spool.Progress{WasCutOff: a.WasCutOff, IsPaused: a.Policy.SchedulesRoute && a.budget.isPaused}
	hasDeferred := a.wantsRetry && a.HasWaiting
	p.Deferred = hasDeferred || a.health.mayBeStarting()
	switch {
	case isEmpty:
	case a.IsInterrupted && !a.rounds.isOnlyNewMail() && !hasFailed: // the next attempt continues the round
		p.EarlyRetry = a.began
	default:
		p.EarlyRetry = Earliest(a.earlyRetry, a.resumeAt())
	}
	if learned := a.pool.size.stored(); a.Policy.CanAddConns && !a.DefersUnsent && learned != a.State.Concurrency {
		p.Concurrency = &learned
	}
	refusals := spool.Refusals{Streak: a.health.streak, Addresses: a.ration.snapshot()}
	if !isEmpty && a.IsFinalized && a.Policy.HasUsers {
		refusals.Times = a.Times.snapshot()
	}
	isBlank := cmp.Or(refusals, a.State.Refusals) == spool.Refusals{}
	if a.Policy.HasUsers && !isBlank {
		p.Refusals = &refusals
	}
	return p
}

// Skip records that the attempt begins behind mail that is not due, whose schedule must continue.
func (a *Attempt) Skip(earliestRetry mail.Time) {
	a.Keep(earliestRetry)
	a.wantsRetry = a.State.Failures > 0
}

// HasLeftUntried reports whether the attempt has skipped untried mail.
func (a *Attempt) HasLeftUntried() bool { return a.budget.leftUntried }

// generated returns the cause for a result that no server has given.
func (a *Attempt) generated() fault.Cause {
	if a.IsFinalized {
		return fault.Generated
	}
	return fault.Other
}

// memo is a map that drops all its keys when it has maxRemembered. Its zero value is empty.
type memo[K comparable, V any] map[K]V

func (m *memo[K, V]) put(key K, value V) {
	if *m == nil || len(*m) >= maxRemembered {
		*m = memo[K, V]{}
	}
	(*m)[key] = value
}
