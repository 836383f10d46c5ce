package delivery

import (
	"context"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds one iteration of the scheduler loop: it finds the due queues and computes when to run again.

// step runs one iteration of the scheduler loop.
func (p *Pusher) step(ctx context.Context) {
	now := time.Now()
	for more := true; more; {
		select {
		case e := <-p.results:
			p.finishLocal(e)
		case q := <-p.started:
			p.handleStarted(q)
		case n := <-p.remoteEvents:
			p.handleRemoteEvent(n)
		case s := <-p.mxResults:
			p.handleMXResult(s)
		default:
			more = false
		}
	}
	p.updateTerm(ctx, now)
	p.handleWakeups(now)
	if p.paused.Load() {
		for _, s := range p.sessions {
			s.Halt()
		}
	}
	if isLeaderTerm(p.term) {
		p.leaderStep(ctx, now)
	}
	p.metrics.waiting.Set(float64(len(p.plan.waiting)))
	p.metrics.running.Set(float64(len(p.sessions)))
	p.metrics.runningRemote.Set(float64(len(p.remotes.byQueue)))
}

// leaderStep polls lost sessions, scans for due queues if needed, and dispatches the queues that the plan admits.
func (p *Pusher) leaderStep(ctx context.Context, now time.Time) {
	p.pollLost(now)
	p.updateLimits(now)
	if !p.paused.Load() {
		if !now.Before(p.scanAt) || p.moreDue && len(p.plan.waiting) < lowWater {
			p.scanDue(now)
		}
		for _, it := range p.plan.Next(p.Now()) {
			p.dispatch(ctx, it)
		}
	}
	backlog := p.plan.HasBacklog()
	p.hadBacklog = p.hadBacklog || backlog
	p.backlog.Store(backlog)
}

// updateLimits sets the plan's limits from the settings, the usable nodes and the pacer.
func (p *Pusher) updateLimits(now time.Time) {
	l := p.currentLimits(now)
	if p.EnqueueStats != nil {
		p.pacer.maxLimit = l.Sessions
		if !now.Before(p.pacer.nextUpdate()) {
			p.pacer.update(now, p.EnqueueStats(), p.hadBacklog)
			p.hadBacklog = false
			p.plan.ResetAdmissions()
		}
		l.Starting, l.Admissions = p.pacer.maxStarting(), p.pacer.maxAdmissions()
		p.metrics.startingLimit.Set(float64(l.Starting))
	}
	p.plan.SetLimits(l)
}

func (p *Pusher) nextStepAt() time.Time {
	if !isLeaderTerm(p.term) {
		return time.Now().Add(scanInterval)
	}
	at := p.scanAt
	if p.paused.Load() {
		at = time.Now().Add(scanInterval)
	}
	if len(p.remotes.lost) > 0 {
		at = earlier(at, p.remotes.nextPoll)
	}
	if p.paused.Load() {
		return at
	}
	if p.plan.IsThrottled() {
		at = earlier(at, p.pacer.nextUpdate())
	}
	if w := p.plan.NextTime(p.Now()); w != 0 {
		at = earlier(at, p.systemTime(w))
	}
	return at
}

// systemTime converts a time on the Deps.Now clock to the system clock.
func (p *Pusher) systemTime(t mail.Time) time.Time { return time.Now().Add(t.Sub(p.Now())) }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (p *Pusher) handleWakeups(sysNow time.Time) {
	now := p.Now()
	wakeups, stops, overflow := p.wakeups.drain()
	for _, w := range wakeups {
		if s := p.sessions[w.queue]; s != nil {
			s.Wake()
			if w.cause < spool.CauseNew {
				s.AbortStalled()
			}
		}
		if isLeaderTerm(p.term) {
			p.schedule(now, planItem{Queue: w.queue, Cause: w.cause, At: now})
		}
	}
	for _, q := range stops {
		if q == spool.QueueName(spool.ScopeAll) { // all delivery is suspended
			for _, s := range p.sessions {
				s.Halt()
			}
		} else if s := p.sessions[q]; s != nil {
			s.Halt()
		}
	}
	if overflow {
		p.scanAt = sysNow
	}
}

// schedule adds a queue to the plan, after an MX lookup if one is needed. It returns false if the waiting list is
// full.
func (p *Pusher) schedule(now mail.Time, it planItem) bool {
	if !p.plan.Contains(it.Queue) {
		var known bool
		if it.Dest, known = p.destination(it.Queue); !known {
			return p.queueMXLookup(it)
		}
	}
	return p.addToPlan(now, it)
}

// addToPlan adds a queue to the plan, subject to its idle backoff. It returns false if the waiting list is full.
func (p *Pusher) addToPlan(now mail.Time, it planItem) bool {
	it.At = p.idleBackoff.notBefore(it)
	if p.plan.Add(now, it) {
		return true
	}
	p.metrics.overflow.Inc()
	p.moreDue = true
	return false
}

// scanDue schedules the queues that are due according to the spool, which is authoritative; wakeups are only hints.
// Queues that are already waiting or running do not count toward maxAddedPerScan, so the scan reaches the queues
// after them.
func (p *Pusher) scanDue(sysNow time.Time) {
	now := p.Now()
	p.moreDue = false
	p.scanAt = sysNow.Add(scanInterval)
	added := 0
	page, err := p.State.Due(now, scanPageSize)
	for err == nil && len(page) > 0 {
		for _, d := range page {
			if _, resolving := p.mxCache.pending[d.Queue]; resolving || p.plan.Contains(d.Queue) {
				continue
			}
			if added++; !p.schedule(now, planItem{Queue: d.Queue, Cause: d.Cause, At: d.At}) {
				return // the waiting list is full; a later scan adds the rest
			}
		}
		if len(page) < scanPageSize {
			break
		}
		if added >= maxAddedPerScan {
			p.moreDue = true
			return
		}
		page, err = p.State.DueAfter(page[len(page)-1], now, scanPageSize)
	}
	if err == nil {
		// Scan again when the next queue becomes due.
		page, err = p.State.DueAfter(spool.Due{At: now, Queue: maxQueueName}, now.Add(scanInterval), 1)
		if err == nil && len(page) > 0 {
			p.scanAt = sysNow.Add(page[0].At.Sub(now))
		}
	}
	if err != nil {
		p.Log.Error("cannot read delivery schedule", "error", err)
		p.scanAt = sysNow.Add(claimRetryDelay)
	}
}

// maxQueueName sorts after every queue's name.
const maxQueueName = spool.QueueName("\xff")
