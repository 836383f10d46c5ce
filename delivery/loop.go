package delivery

import (
	"context"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds one iteration of the scheduler loop: it finds the due queues and computes when to run again.

// step runs one iteration of the scheduler loop.
func (sch *Scheduler) step(ctx context.Context) {
	now := time.Now()
	for range len(sch.events) {
		handle := <-sch.events
		handle()
	}
	sch.updateTerm(ctx, now)
	sch.handleWakeups(now)
	if sch.paused.Load() {
		sch.haltSessions()
	}
	for q, n := range sch.connSlots.takeChanges() {
		sch.agenda.SetFurtherConns(q, n)
	}
	if isLeaderTerm(sch.term) {
		sch.leaderStep(ctx, now)
	}
	sch.connSlots.setDemand(sch.agenda.Demand())
	sch.metrics.waiting.Set(float64(len(sch.agenda.waiting)))
	sch.metrics.running.Set(float64(len(sch.sessions)))
	sch.metrics.runningRemote.Set(float64(len(sch.remotes.byQueue)))
}

// call runs f in the scheduler loop and waits for it. f gets the context for new sessions. After an error, f has not
// run and never will.
func (sch *Scheduler) call(ctx context.Context, f func(context.Context)) error {
	stopped := sch.stopped.Load()
	if stopped == nil {
		return mail.Fail(mail.Unavailable, "the node is starting")
	}
	done := make(chan struct{})
	handle := func(connCtx context.Context) {
		f(connCtx)
		close(done)
	}
	select {
	case sch.calls <- handle:
		<-done
		return nil
	case <-*stopped: // sessions may still be finishing gracefully
		return mail.Fail(mail.Unavailable, "the node is stopping")
	case <-ctx.Done():
		return mail.Fail(mail.Unavailable, "the request was canceled")
	}
}

// goInTerm runs a lookup or RPC in a goroutine, whose context ends with the current term. work passes its results to
// the scheduler loop with inLoop. Those that arrive after the term are dropped, because its agenda has been discarded.
func (sch *Scheduler) goInTerm(work func(ctx context.Context, inLoop func(func()))) {
	ctx := sch.termCtx
	inLoop := func(f func()) {
		handle := func() {
			if ctx.Err() == nil {
				f()
			}
		}
		select {
		case sch.events <- handle:
		case <-ctx.Done():
		}
	}
	sch.wg.Go(func() { work(ctx, inLoop) })
}

// leaderStep polls lost sessions, scans for due queues if needed, and dispatches the queues that the agenda admits.
func (sch *Scheduler) leaderStep(ctx context.Context, now time.Time) {
	sch.pollLost(now)
	sch.updateLimits(now)
	sch.startProbes(now)
	if !sch.paused.Load() {
		if sch.scan.moreDue && len(sch.agenda.waiting) < lowWater {
			sch.scan.requestFull(now)
		}
		if !now.Before(sch.scan.at) {
			sch.scanDue(now)
		}
		for _, it := range sch.agenda.Next(sch.Now()) {
			sch.dispatch(ctx, it)
		}
	}
	sch.backlog.Store(sch.agenda.HasBacklog())
}

// updateLimits sets the agenda's limits from the settings, the usable nodes and the pacer.
func (sch *Scheduler) updateLimits(now time.Time) {
	l := sch.currentLimits(now)
	sch.pacer.maxLimit = l.Sessions
	if !now.Before(sch.pacer.nextUpdate()) {
		sch.pacer.update(now, sch.EnqueueStats())
	}
	l.Starting = sch.pacer.maxStarting()
	sch.metrics.startingLimit.Set(float64(l.Starting))
	sch.agenda.SetLimits(l)
}

func (sch *Scheduler) nextStepAt() time.Time {
	at := time.Now().Add(scanInterval)
	if !isLeaderTerm(sch.term) {
		return at
	}
	if len(sch.remotes.lost) > 0 {
		at = earlier(at, sch.remotes.nextPoll)
	}
	if sch.paused.Load() {
		return at
	}
	at = earlier(at, sch.scan.at)
	at = sch.health.nextProbeAt(at)
	if sch.agenda.IsThrottled() {
		at = earlier(at, sch.pacer.nextUpdate())
	}
	if w := sch.agenda.NextTime(sch.Now()); w != 0 {
		at = earlier(at, sch.systemTime(w))
	}
	return at
}

// systemTime converts a time on the Deps.Now clock to the system clock.
func (sch *Scheduler) systemTime(t mail.Time) time.Time { return time.Now().Add(t.Sub(sch.Now())) }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (sch *Scheduler) handleWakeups(sysNow time.Time) {
	now := sch.Now()
	wakeups, overflow := sch.wakeups.drain()
	for _, w := range wakeups {
		if w.queue == spool.QueueName(spool.ScopeAll) { // all delivery is suspended
			sch.haltSessions()
		}
		if s := sch.sessions[w.queue]; s != nil {
			w.notify(s.Session)
		}
		switch {
		case !isLeaderTerm(sch.term), w.cause == spool.CauseNone:
		case w.cause == spool.CauseFastRetry, w.cause == spool.CauseBackoff:
			sch.scheduleBackoff(now, w.queue)
		default:
			sch.schedule(now, AgendaItem{Queue: w.queue, Cause: w.cause, At: now})
		}
	}
	if overflow {
		sch.scan.requestFull(sysNow)
	}
}

func (sch *Scheduler) haltSessions() {
	for _, s := range sch.sessions {
		s.Halt()
	}
}

// scheduleBackoff schedules a queue whose next attempt was advanced by new mail or a debounced login, or arranges a
// scan for the time at which it is due. That may be before the next regular scan.
func (sch *Scheduler) scheduleBackoff(now mail.Time, name spool.QueueName) {
	q, _, err := sch.State.Queue(name)
	switch {
	case err != nil || q.Next == 0: // the next scan reports a read error
	case q.Next <= now:
		sch.schedule(now, AgendaItem{Queue: name, Cause: q.Cause, At: q.Next})
	default:
		sch.expectDue(q.Next)
	}
}

// schedule adds a queue to the agenda, after an MX lookup if one is needed. It returns false if the waiting list is
// full.
func (sch *Scheduler) schedule(now mail.Time, it AgendaItem) bool {
	if !sch.agenda.Contains(it.Queue) {
		var known bool
		if it.Dest, known = sch.destination(it.Queue); !known {
			return sch.queueMXLookup(it)
		}
	}
	return sch.addToAgenda(now, it)
}

// addToAgenda adds a queue to the agenda, subject to its idle backoff. It returns false if the waiting list is full.
func (sch *Scheduler) addToAgenda(now mail.Time, it AgendaItem) bool {
	it.At = sch.idleBackoff.notBefore(it)
	if sch.agenda.Add(now, it) {
		return true
	}
	sch.metrics.overflow.Inc()
	sch.scan.moreDue = true
	return false
}
