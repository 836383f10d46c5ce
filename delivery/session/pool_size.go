package session

import (
	"slices"
	"time"

	"bsmtpd/internal/stack"
)

// This file opens and closes the connections of a workerPool, within the limit that the route's concurrency sets.

const (
	// minSaving is how much work must wait, beyond the time for opening two connections, to justify one.
	minSaving = 50 * time.Millisecond
	// longTransfer is after how long a large message gets small mail a connection of its own.
	longTransfer = time.Second
	// idleTimeout is how long a connection stays open without mail while the route has another.
	idleTimeout = time.Second
	// dialTimeout limits the opening of a further connection, beyond three times as long as the first took. A server with
	// a single process sends no greeting while it has a client.
	dialTimeout = 5 * time.Second

	tickInterval = 500 * time.Millisecond
)

// join adds the first worker.
func (p *workerPool) join() *worker {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.newWorker()
	p.workers = []*worker{w}
	return w
}

func (p *workerPool) newWorker() *worker {
	return &worker{a: p.f.a, feeder: p.f, pool: p, target: p.target, wake: make(chan struct{}, 1)}
}

func isAny(*worker) bool { return true }

func isConnected(w *worker) bool { return w.conn != nil }

func isWorking(w *worker) bool { return w.hasConnected }

func isInLongTransfer(w *worker) bool {
	return len(w.large) > 0 && time.Since(w.large[0].takenAt) >= longTransfer
}

// grow starts the workers that the waiting mail justifies. The caller must hold p.mu.
func (p *workerPool) grow() {
	a, g := p.f.a, &p.growth
	isPossible := len(p.workers) < a.concurrency.most() && p.queue.free > 0 && p.count(isConnected) > 0
	isInDoubt := g.isFrozen || g.wasRefused || g.doubts > 0 || g.failures >= ErrorBudget
	if !isPossible || isInDoubt || a.isHalted() {
		return
	}
	for p.needsWorker() && p.spareAtServer() > 0 && a.deps.ConnSlots.Acquire() {
		w := p.newWorker()
		p.workers = append(p.workers, w)
		p.recount()
		p.startTimer()
		p.wg.Go(func() {
			stack.Grow()
			defer a.recoverPanic()
			w.runFurther()
		})
	}
}

// needsWorker reports whether another connection would get mail and save time. The caller must hold p.mu.
func (p *workerPool) needsWorker() bool {
	g, c := &p.growth, &p.f.a.concurrency
	active := p.count(isAny)
	unserved := p.queue.free - p.count(func(w *worker) bool { return w.jobs == 0 })
	switch {
	case unserved <= 0 || len(p.workers) >= c.most():
		return false
	case p.count(isInLongTransfer) == active && active <= c.limit:
		isFreeAndSmall := func(j *job) bool { return j.ahead == 0 && !j.isLarge() }
		if slices.ContainsFunc(p.queue.waiting, isFreeAndSmall) {
			return g.hasAccepted || g.isMainRoute && p.f.a.hasWorked()
		}
	}
	if !g.hasAccepted || len(p.workers) >= c.limit {
		return false
	}
	work := time.Duration(p.queue.free) * g.took
	isBacklog := len(p.queue.waiting) >= maxReadAheadJobs || p.hasEnoughLarge()
	if isBacklog { // it probably lasts as long again
		work += g.worked
	}
	return work >= 2*g.setup+minSaving
}

// retires reports whether w must give up its connection because there are too many. The caller must hold p.mu.
func (p *workerPool) retires(w *worker) bool {
	if len(p.workers) == 1 {
		p.setRetiring(w, false)
	}
	if w.isRetiring || !p.canSpare(w) {
		return w.isRetiring
	}
	a := p.f.a
	allowed := a.concurrency.limit
	if p.count(isInLongTransfer) >= allowed {
		allowed++
	}
	switch {
	case p.count(isWorking) > allowed, w.conn.hasFailedTest(), p.spareAtServer() < 0:
		p.setRetiring(w, true)
	case a.deps.ConnSlots.Yield():
		p.setRetiring(w, true)
		p.growth.yielded++
	}
	return w.isRetiring
}

// retiresIdle is like retires for a worker that has found no job.
func (p *workerPool) retiresIdle(w *worker) bool {
	p.setRetiring(w, w.jobs == 0 && p.canSpare(w) && time.Since(w.idleSince) >= idleTimeout)
	return w.isRetiring
}

// setRetiring sets w.isRetiring. The caller must hold p.mu.
func (p *workerPool) setRetiring(w *worker, isRetiring bool) {
	if w.isRetiring != isRetiring {
		w.isRetiring = isRetiring
		p.recount()
	}
}

// recount updates the pool's share of the ServerConns. The caller must hold p.mu.
func (p *workerPool) recount() {
	p.countAs(serverUse{active: p.count(isAny), further: len(p.workers) - 1})
}

func (p *workerPool) countAs(use serverUse) {
	if a := p.f.a; a.queue.IsAccount() && p.growth.server.IsValid() && use != p.counted {
		a.deps.ServerConns.change(p.growth.server, p.counted, use)
		p.counted = use
	}
}

// spareAtServer is like ServerConns.spare. The caller must hold p.mu.
func (p *workerPool) spareAtServer() int {
	if p.f.a.queue.IsOutbound() { // the scheduler limits each destination
		return 1
	}
	return p.f.a.deps.ServerConns.spare(p.growth.server, p.f.a.cfg)
}

// wait waits for the further workers, after the first has ended.
func (p *workerPool) wait() {
	p.wg.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.countAs(serverUse{})
}

// canSpare reports whether another worker has a connection that is as reliable as that of w. The caller must hold p.mu.
func (p *workerPool) canSpare(w *worker) bool {
	return len(p.workers) > 1 && p.count(func(o *worker) bool {
		return o != w && o.conn != nil && (w.conn.isUntested() || !o.conn.isUntested())
	}) > 0
}

// leave removes a worker without a connection, and passes its jobs to the others. If there are none, it returns false
// and the worker stays.
func (p *workerPool) leave(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.workers) == 1 {
		p.setRetiring(w, false)
		return false
	}
	p.workers = slices.DeleteFunc(p.workers, func(o *worker) bool { return o == w })
	for _, j := range w.tracker.jobs {
		p.disown(j)
	}
	p.queue.putBack(w.tracker.jobs)
	w.tracker = jobTracker{}
	p.recount()
	p.f.a.deps.ConnSlots.Release(p.growth.yielded > 0)
	p.growth.yielded = max(p.growth.yielded-1, 0)
	p.wakeWorkers()
	p.grow()
	return true
}

// startTimer makes sure that tick is called. The caller must hold p.mu.
func (p *workerPool) startTimer() {
	if p.growth.timer == nil && p.f.a.concurrency.ceiling > 1 && !p.isClosed {
		p.growth.timer = time.AfterFunc(tickInterval, p.tick)
	}
}

// tick handles idle connections and long transfers.
func (p *workerPool) tick() {
	defer p.f.a.recoverPanic()
	for _, j := range p.checkTimes() {
		p.f.order.markLong(j)
	}
}

// checkTimes returns the jobs whose transfer is long.
func (p *workerPool) checkTimes() (long []*job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.timer = nil
	if p.isClosed {
		return nil
	}
	for _, w := range p.workers {
		if len(p.workers) > 1 || len(w.large) > 0 {
			p.startTimer()
		}
		if isInLongTransfer(w) && p.f.a.concurrency.most() > 1 {
			long = append(long, w.large...)
		}
	}
	p.wakeWorkers()
	p.grow()
	return long
}
