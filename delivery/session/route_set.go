package session

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/stack"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	maxRunningRoutes = 16                   // routes that one session delivers to at the same time
	maxRoutes        = spool.MaxRouteStates // routes in one session

	// An attempt that ends before its session is recorded after checkpointDelay, or when there are maxUnreported.
	checkpointDelay = time.Second
	maxUnreported   = 32
)

// routeSet finds the routes of a session's mail and runs their attempts concurrently. While one route keeps the
// session open, the others are retried on their own schedules (guarantee B37). Except for its atomic fields, only the
// session's goroutine uses it.
type routeSet struct {
	*Session
	isSplit bool        // each route has its own state in stored; otherwise the session counts as one attempt
	record  spool.Queue // of the queue, when the session began
	stored  spool.Split
	problem problemState
	partial partialFindings

	routes    []*route // in the order of their first message
	byKey     map[routeKey]*route
	running   []*route
	done      chan *route
	checkedAt mail.Time // when the schedules were last compared with the clock

	// The set reads the whole queue only if it may have several routes. Otherwise the only attempt reads it, and sets
	// scans if it finds mail for another route.
	scans      atomic.Bool
	hasBacklog atomic.Bool // a route waits for a running attempt to end
	head       *page       // for the first attempt
	after      mail.ID     // the last message that was read
	complete   bool        // the end of the queue was reached
	scannedAt  mail.Time   // when reading last began at the head of the queue; 0 if only new mail was read

	canStopRoutes     atomic.Bool // each attempt has its own control
	isStopping        bool        // see Session.Stop
	hasHaltedAttempts bool        // for that reason
	hasRecalls        bool        // the session may have confirmed a spool.Recall

	nextCheckpoint <-chan time.Time // nil if none is scheduled
	atrnRefusals   *spool.Refusals  // from the ATRN connection

	ended    []spool.Attempt // not yet reported
	total    progress
	isProven bool // deliveries prove that a route works
}

// route is a session's state for one route that has mail.
type route struct {
	key           routeKey
	id            uint64   // see spool.RouteState; 0 unless the queue is split
	first, newest mail.ID  // its messages
	seen          mail.ID  // an earlier attempt has processed its messages up to this ID
	wasTried      bool     // in this session
	attempt       *attempt // nil once it is in routeSet.ended
}

// deliverAll delivers the queue.
func (rs *routeSet) deliverAll() {
	rs.init()
	defer rs.collect()
	for rs.scan(); len(rs.running) > 0; rs.scan() {
		select {
		case <-rs.changed:
			if !rs.scans.Load() {
				concurrent.Signal(rs.running[0].attempt.wake)
			}
			rs.reload()
		case <-rs.recalls:
			rs.confirmRecalls()
		case <-rs.stops:
			rs.isStopping = true
		case <-rs.nextRetry():
			rs.reload()
		case r := <-rs.done:
			rs.handleDone(r)
		case <-rs.nextCheckpoint:
			rs.nextCheckpoint = nil
			rs.checkpoint()
		}
		rs.continueStopping()
	}
}

// handleDone handles the end of a route's run.
func (rs *routeSet) handleDone(r *route) {
	rs.running = slices.DeleteFunc(rs.running, func(o *route) bool { return o == r })
	if r.key.isATRN() {
		rs.ATRN.closeIfUnused()
		rs.isStopping = true // the customer's next request needs the claim
	}
	switch {
	case !rs.isSplit || len(rs.running) == 0:
	case len(rs.finished()) >= maxUnreported:
		rs.checkpoint()
	case rs.nextCheckpoint == nil:
		rs.nextCheckpoint = time.After(checkpointDelay)
	}
}

// init reads what earlier sessions have stored. An unreadable record counts as missing.
func (rs *routeSet) init() {
	rs.done = make(chan *route)
	rs.byKey = map[routeKey]*route{}
	rs.isSplit = rs.routing.isSplit && rs.queue.IsAccount()
	rs.scans.Store(rs.routing.isMixed)
	rs.record, _, _ = rs.State.Queue(rs.queue)
	rs.loadProblem()
	rs.scannedAt = rs.now()
	if !rs.isSplit {
		if rs.maySkipBacklog() {
			rs.after, rs.scannedAt = rs.record.LastSeenID, 0
		}
		return
	}
	rs.stored, _ = rs.State.Split(rs.queue)
	rs.canStopRoutes.Store(true)
	hasSchedule := func(r spool.RouteState) bool { return r.LastAttempt != 0 }
	if rs.claimResult.Cause == spool.CauseNew && slices.ContainsFunc(rs.stored.Routes, hasSchedule) {
		rs.after, rs.scannedAt = rs.stored.LastSeenID, 0
		rs.rewindIfDue()
	}
}

// hasLongBacklog reports whether attempts for new mail should skip the older mail. A short queue is cheap to read, and a
// delivery can then release its rejected mail at once.
func (rs *routeSet) hasLongBacklog() bool { return rs.record.Messages > MaxPageMessages }

// maySkipBacklog reports whether only the new mail of a queue that is not split is due.
func (rs *routeSet) maySkipBacklog() bool {
	q, state, now := &rs.record, rs.record.Route(), rs.scannedAt
	switch {
	case rs.claimResult.Cause != spool.CauseNew, q.LastSeenID == 0, q.Failing, !rs.hasLongBacklog():
		return false
	case q.EarliestRetry != 0 && q.EarliestRetry <= now:
		return false
	case rs.queue.IsOutbound(): // after a lost connection, the stored failures decide whose mail pauses
		return q.LastOutcome != spool.OutcomeLost
	}
	return !hasDueRetry(&state, now)
}

// hasDueRetry reports whether an attempt for new mail must also serve as a retry of a customer's route.
func hasDueRetry(state *spool.RouteState, now mail.Time) bool {
	return state.RetryAt <= now || state.IsFastRetryDue(now)
}

// reload reads the schedules of the routes again.
func (rs *routeSet) reload() {
	if !rs.isSplit {
		return
	}
	stored, err := rs.State.Split(rs.queue)
	if err != nil {
		rs.recordReadError(err)
		rs.Halt()
	}
	rs.stored = stored
	rs.rewindIfDue()
}

// rewindIfDue starts reading at the head of the queue if mail there may have become due unnoticed. A request can mean
// that old mail was requeued.
func (rs *routeSet) rewindIfDue() {
	now := rs.now()
	for _, r := range rs.stored.Routes {
		isNewRequest := r.Next > rs.scannedAt && r.Cause.Properties().Request
		mayBeUnnoticed := rs.scannedAt == 0 || isNewRequest
		if r.IsDue(now) && mayBeUnnoticed {
			rs.after, rs.scannedAt = 0, now
		}
	}
}

// nextRetry returns a channel that is ready when the next route is due, or nil if none is scheduled.
func (rs *routeSet) nextRetry() <-chan time.Time {
	var next mail.Time
	for _, r := range rs.stored.Routes {
		if r.Next > rs.checkedAt {
			next = plan.Earliest(next, r.Next)
		}
	}
	if next == 0 || rs.isHalted() {
		return nil
	}
	return time.After(next.Sub(rs.now()))
}

// scan assigns the messages that have not been read yet to their routes, and starts or wakes the attempts.
func (rs *routeSet) scan() {
	if rs.ATRN != nil && len(rs.routes) == 0 {
		rs.add(routeKey{route: atrnRoute}, 1)
	}
	needsReading := func() bool { return rs.scans.Load() || len(rs.routes) == 0 }
	for rs.complete = false; !rs.complete && needsReading() && !rs.isHalted(); rs.startAttempts() {
		p, err := rs.readPage(rs.after)
		messages := p.messages
		if isGone := len(messages) == 0 && len(rs.routes) == 0; isGone && err == nil && rs.skipsBacklog() {
			rs.after, rs.scannedAt = 0, rs.now() // only an attempt can keep the backlog's schedule
			continue
		}
		if !rs.scans.Load() && len(messages) > 0 {
			rs.head = p
			messages = messages[:1]
		}
		for i := 0; i < len(messages) && err == nil; i++ {
			err = rs.assign(&messages[i])
		}
		if err != nil {
			rs.recordReadError(err)
			break
		}
		rs.complete = !p.more
	}
	rs.startAttempts()
}

// skipsBacklog reports whether the session reads only the new mail of a queue that is not split.
func (rs *routeSet) skipsBacklog() bool { return !rs.isSplit && rs.scannedAt == 0 }

// assign notifies the routes of m's recipients.
func (rs *routeSet) assign(m *spool.Message) error {
	for _, to := range m.To {
		key, err := rs.routing.keyFor(m, to.Address)
		if err != nil {
			return err
		}
		r := rs.byKey[key]
		switch {
		case r == nil && rs.routing.awaitsATRN(key.route):
			continue
		case r == nil && len(rs.routes) == maxRoutes:
			rs.total.firstUnanswered = plan.Earliest(rs.total.firstUnanswered, m.ID)
			continue
		case r == nil:
			r = rs.add(key, m.ID)
		case r.attempt != nil:
			concurrent.Signal(r.attempt.wake)
		}
		r.newest = max(r.newest, m.ID)
	}
	rs.after = m.ID
	return nil
}

func (rs *routeSet) add(key routeKey, first mail.ID) *route {
	r := &route{key: key, first: first}
	if rs.isSplit {
		r.id = key.route.id()
	}
	if rs.stored.Route(r.id).Next != 0 {
		r.seen = rs.stored.LastSeenID
	}
	rs.routes = append(rs.routes, r)
	rs.byKey[key] = r
	return r
}

// stateOf returns what the spool has recorded about a route.
func (rs *routeSet) stateOf(r *route) spool.RouteState {
	key := &r.key
	hasOwnRecord := rs.stored.IsSplit() || key.route.ofAddress || key.route.inMailbox
	if hasOwnRecord && !key.isATRN() {
		return rs.stored.Route(r.id)
	}
	state := rs.record.Route()
	state.ID = r.id
	state.Next = 0
	state.HasProblem = rs.problem.stored != nil
	if rs.queue.IsOutbound() && rs.routing.isSplit { // the queue's record may be about another next hop
		state.LastSuccess = 0
		state.HasProblem = rs.problem.concerns(key.hop)
	}
	return state
}

// lastLogin returns the time of the last login that was not debounced, which may have occurred during the session.
func (rs *routeSet) lastLogin(cause spool.Cause) mail.Time {
	if rs.isSplit && cause == spool.CauseLogin {
		q, _, _ := rs.State.Queue(rs.queue)
		rs.record.LastLoginTrigger = q.LastLoginTrigger
	}
	return rs.record.LastLoginTrigger
}

// causeFor returns why a route without an attempt needs one now, or spool.CauseNone if it does not.
func (rs *routeSet) causeFor(r *route, state *spool.RouteState) spool.Cause {
	cause := rs.claimResult.Cause
	if cause == spool.CauseATRN && !r.key.isATRN() {
		cause = spool.CauseNew
	}
	followsSession := cause.Properties().AllRoutes || !rs.stored.IsSplit() || state.LastAttempt == 0
	awaitsRetry := state.Failing && state.Next != 0
	switch {
	case !rs.schedulesRoutes():
		return cmp.Or(rs.claimResult.Cause, spool.CauseNew)
	case followsSession && !r.wasTried:
	case r.key.isATRN():
		return spool.CauseNone
	case state.IsDue(rs.checkedAt):
		cause = state.Cause
	case r.newest > r.seen && !awaitsRetry:
		cause = spool.CauseNew
	default:
		return spool.CauseNone
	}
	isRetryDue := !state.Failing && state.RetryAt != 0 && state.RetryAt <= rs.checkedAt
	if isRetryDue && !cause.IsUrgent() {
		return spool.CauseTimer
	}
	return cause
}

// startAttempts runs the attempts that are needed, as far as the limits allow.
func (rs *routeSet) startAttempts() {
	rs.checkedAt = rs.now()
	hasBacklog := false
	for _, r := range rs.routes {
		switch {
		case slices.Contains(rs.running, r) || !rs.prepare(r) || rs.isHalted():
		case rs.mustWait(r):
			hasBacklog = true
		default:
			a := r.attempt
			a.head, rs.head = rs.head, nil
			a.sharesSlot = len(rs.running) > 0
			a.hasRun = true
			rs.running = append(rs.running, r)
			newest := r.newest
			go func() {
				stack.GrowLarge()
				defer func() { rs.done <- r }()
				a.run(newest)
			}()
		}
	}
	rs.hasBacklog.Store(hasBacklog)
}

// prepare reports whether a route that is not running has work, and creates its attempt if necessary.
func (rs *routeSet) prepare(r *route) bool {
	if a := r.attempt; a != nil {
		hasNewMail := r.newest > a.after && a.canContinue()
		return !a.hasRun || hasNewMail
	}
	state := rs.stateOf(r)
	cause := rs.causeFor(r, &state)
	if cause == spool.CauseNone {
		return false
	}
	isLate := r.wasTried || time.Since(rs.start) > checkpointDelay
	if isLate && rs.isSplit && state.Next != 0 && rs.routing.routes.isStale() {
		rs.Halt() // the next session has the new routes
	}
	r.attempt = rs.newAttempt(r.key, state, cause)
	rs.applyRecalls(r.attempt)
	hasOlderWork := state.IsDue(rs.checkedAt) || state.HasSkipped || state.LastAttempt == 0
	if state.Failures > 0 || state.Refusals.Times.RejectedAt != 0 {
		hasOlderWork = hasOlderWork || !rs.hasLongBacklog() || hasDueRetry(&state, rs.checkedAt)
	}
	switch a := r.attempt; {
	case rs.skipsBacklog():
		a.after = r.first - 1
		a.plan.Skip(rs.record.EarliestRetry)
	case !rs.isSplit, rs.scannedAt != 0 && !isLate: // no older mail has been skipped or requeued
		a.after = r.first - 1
	case cause == spool.CauseNew && !hasOlderWork:
		a.after = max(r.seen, r.first-1)
		if state.Next != 0 {
			a.plan.Skip(0)
		}
	}
	r.wasTried = true
	return true
}

// mustWait reports whether a running attempt must end before r's. Outbound mail for one next hop shares a
// connection limit.
func (rs *routeSet) mustWait(r *route) bool {
	if len(rs.running) == maxRunningRoutes {
		return true
	}
	return rs.queue.IsOutbound() && slices.ContainsFunc(rs.running, func(o *route) bool { return o.key.hop == r.key.hop })
}
