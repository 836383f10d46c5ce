package delivery

import (
	"context"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What is due, and when the pusher looks again: one turn of its loop.

// turn does what is to be done now.
func (p *Pusher) turn(hard context.Context) {
	now := time.Now()
	for more := true; more; {
		select {
		case e := <-p.ends:
			p.ended(e)
		case q := <-p.starts:
			p.begun(q)
		case n := <-p.news:
			p.told(n)
		case s := <-p.seen:
			p.saw(s)
		default:
			more = false
		}
	}
	p.takeLead(hard, now)
	p.takeWakes(now)
	if p.paused.Load() {
		for _, s := range p.sessions {
			s.Halt()
		}
	}
	if leads(p.term) {
		p.planTurn(hard, now)
	}
	p.metrics.waiting.Set(float64(len(p.plan.waiting)))
	p.metrics.running.Set(float64(len(p.sessions)))
	p.metrics.elsewhere.Set(float64(len(p.others.away)))
}

// planTurn does what the leader has to do now.
func (p *Pusher) planTurn(hard context.Context, now time.Time) {
	p.watchLost(now)
	p.setLimits(now)
	if !p.paused.Load() {
		if !now.Before(p.scanAt) || p.more && len(p.plan.waiting) < lowWater {
			p.scan(now)
		}
		for _, it := range p.plan.Next(p.Now()) {
			p.give(hard, it)
		}
	}
	crowded := p.plan.Crowded()
	p.waits = p.waits || crowded
	p.crowded.Store(crowded)
}

// setLimits gives the planner its limits for now.
func (p *Pusher) setLimits(now time.Time) {
	l := p.limitsNow(now)
	if p.Arrivals != nil {
		p.pace.most = l.Sessions
		if !now.Before(p.pace.due()) {
			p.pace.decide(now, p.Arrivals(), p.waits)
			p.waits = false
			p.plan.Renew()
		}
		l.Starting, l.Begin = p.pace.starting(), p.pace.begins()
		p.metrics.starting.Set(float64(l.Starting))
	}
	p.plan.SetLimits(l)
}

func (p *Pusher) nextTurn() time.Time {
	if !leads(p.term) {
		return time.Now().Add(scanEvery)
	}
	at := p.scanAt
	if p.paused.Load() {
		at = time.Now().Add(scanEvery)
	}
	if len(p.others.lost) > 0 {
		at = earlier(at, p.others.look)
	}
	if p.paused.Load() {
		return at
	}
	if p.plan.Held() {
		at = earlier(at, p.pace.due())
	}
	if w := p.plan.Wait(p.Now()); w != 0 {
		at = earlier(at, p.moment(w))
	}
	return at
}

// moment is when it will be a time of the rows.
func (p *Pusher) moment(t mail.Time) time.Time { return time.Now().Add(t.Sub(p.Now())) }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (p *Pusher) takeWakes(std time.Time) {
	now := p.Now()
	order, stops, overflow := p.wakes.take()
	for _, w := range order {
		if s := p.sessions[w.queue]; s != nil {
			s.Poke()
			if w.cause < spool.CauseNew {
				s.Hurry()
			}
		}
		if leads(p.term) {
			p.add(now, item{Queue: w.queue, Cause: w.cause, At: now})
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
		p.scanAt = std
	}
}

// add puts a queue on the planner's list; false: the list is full.
func (p *Pusher) add(now mail.Time, it item) bool {
	if !p.plan.Known(it.Queue) {
		var known bool
		if it.Site, known = p.site(it.Queue); !known {
			return p.look(it)
		}
	}
	return p.join(now, it)
}

// join lets a queue get in line.
func (p *Pusher) join(now mail.Time, it item) bool {
	it.At = p.brake.hold(it)
	if p.plan.Add(now, it) {
		return true
	}
	p.metrics.overflow.Inc()
	p.more = true
	return false
}

// scan reads due rows: the truth behind all hints. Rows of queues that wait or run
// already are passed over, so those behind them are reached.
func (p *Pusher) scan(std time.Time) {
	now := p.Now()
	p.more = false
	p.scanAt = std.Add(scanEvery)
	fresh := 0
	page, err := p.Rows.Due(now, scanPage)
	for err == nil && len(page) > 0 {
		for _, d := range page {
			if _, asked := p.sights.asked[d.Queue]; asked || p.plan.Known(d.Queue) {
				continue
			}
			if fresh++; !p.add(now, item{Queue: d.Queue, Cause: d.Cause, At: d.At}) {
				return // p.more is set: the rest has to wait for room on the list
			}
		}
		if len(page) < scanPage {
			break
		}
		if fresh >= scanFresh {
			p.more = true
			return
		}
		page, err = p.Rows.DueAfter(page[len(page)-1], now, scanPage)
	}
	if err == nil {
		// The next row that comes due is the time of the next scan.
		page, err = p.Rows.DueAfter(spool.Due{At: now, Queue: lastQueue}, now.Add(scanEvery), 1)
		if err == nil && len(page) > 0 {
			p.scanAt = std.Add(page[0].At.Sub(now))
		}
	}
	if err != nil {
		p.Log.Error("cannot read delivery schedule", "error", err)
		p.scanAt = std.Add(claimAgain)
	}
}

// lastQueue sorts after every queue's name.
const lastQueue = spool.QueueName("\xff")
