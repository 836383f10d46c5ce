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

func isConnected(w *worker) bool { return w.conn != nil }

func isWorking(w *worker) bool { return w.hasConnected }

func isInLongTransfer(w *worker) bool {
	return len(w.large) > 0 && time.Since(w.large[0].takenAt) >= longTransfer
}

// grow starts the workers that the waiting mail justifies. The caller must hold p.mu.
func (p *workerPool) grow() {
	a, g := p.f.a, &p.growth
	isPossible := len(p.workers) < a.concurrency.most() && p.queue.free > 0 && p.count(isConnected) > 0
	isInDoubt := g.hasFailedOver || g.wasRefused || g.doubts > 0 || g.failures >= faultThreshold
	if !isPossible || isInDoubt || a.isHalted() {
		return
	}
	for p.needsWorker() && a.deps.ConnSlots.Acquire() {
		w := p.newWorker()
		p.workers = append(p.workers, w)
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
	active := p.count(func(*worker) bool { return true })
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
		w.isRetiring = false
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
	case p.count(isWorking) > allowed, w.conn.hasFailedTest():
		w.isRetiring = true
	case a.deps.ConnSlots.Yield():
		w.isRetiring = true
		p.growth.yielded++
	}
	return w.isRetiring
}

// retiresIdle is like retires for a worker that has found no job.
func (p *workerPool) retiresIdle(w *worker) bool {
	w.isRetiring = w.jobs == 0 && p.canSpare(w) && time.Since(w.idleSince) >= idleTimeout
	return w.isRetiring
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
		w.isRetiring = false
		return false
	}
	p.workers = slices.DeleteFunc(p.workers, func(o *worker) bool { return o == w })
	for _, j := range w.tracker.jobs {
		p.disown(j)
	}
	p.queue.putBack(w.tracker.jobs)
	w.tracker = jobTracker{}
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

// beginDial reports whether the next connection is a further one, and returns what applies to such a connection.
func (p *workerPool) beginDial() (isFurther bool, g growth) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.workers) > 1, p.growth
}

// recordConnection records that w has opened c, which took the given time.
func (p *workerPool) recordConnection(w *worker, c *conn, setup time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.conn, w.hasConnected = c, true
	w.idleSince = time.Now()
	g := &p.growth
	if c.isFurther {
		return
	}
	g.hasAccepted = g.hasAccepted && g.server == c.Remote
	g.isMainRoute = !c.isFallback
	g.server, g.setup = c.Remote, setup
}

// recordDisconnect records that the connection of w has ended. isLost means that the route may be failing.
func (p *workerPool) recordDisconnect(w *worker, isLost bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := &p.growth; isLost {
		g.hasAccepted = false
		g.wasRefused = false
	}
	w.conn = nil
	p.wakeWorkers() // another may have to send the probes
}

func (p *workerPool) recordFailOver() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.hasFailedOver = true
}

// recordDelivery records that the server has accepted j from w.
func (p *workerPool) recordDelivery(w *worker, j *job, c *conn) {
	a, g := p.f.a, &p.growth
	if a.concurrency.ceiling == 1 || c.isFallback {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	sending := p.countSending(c)
	w.hasDelivered = true
	g.hasAccepted, g.failures = true, 0
	g.took = movingAverage(g.took, j.took)
	g.worked += j.took
	g.wasRefused = g.wasRefused || j.holdsGrowth
	p.confirmRefusal()
	isSaturated := p.queue.free > 0 || p.count(func(o *worker) bool { return o.jobs == 0 }) == 0
	a.concurrency.record(delivery{at: time.Now(), size: j.msg.Size, took: j.took, connections: sending, isSaturated: isSaturated})
	if p.hasRoom() {
		signal(p.room)
	}
}

// countSending returns the number of connections for a measurement. Without CHUNKING, the first message on each needs
// further round trips, which would distort it. The caller must hold p.mu.
func (p *workerPool) countSending(c *conn) (n int) {
	startsSlowly := !c.Ext.Chunking && p.growth.took < 10*c.RoundTrip
	for _, w := range p.workers {
		if w.hasDelivered || w.hasConnected && !startsSlowly {
			n++
		}
	}
	return max(n, 1)
}

// recordRefusal records that a further connection could not be used while another was open.
func (p *workerPool) recordRefusal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.count(isConnected) > 0 && p.growth.hasAccepted {
		p.growth.wasRefused = true
	}
}

// confirmRefusal lowers the limit after a delivery, which shows that a refusal was no outage. It waits until it is known
// which connections work. The caller must hold p.mu.
func (p *workerPool) confirmRefusal() {
	isUnknown := func(w *worker) bool { return !w.hasDelivered }
	if !p.growth.wasRefused || slices.ContainsFunc(p.workers, isUnknown) {
		return
	}
	p.growth.wasRefused = false
	a := p.f.a
	a.concurrency.refuse(len(p.workers), a.now())
	a.deps.Log.Info("the server refuses further connections; using fewer", "queue", a.queue, "remote", p.growth.server,
		"connections", len(p.workers))
}

// doubt records that j was refused on an untested connection, and is sent again on another. Its acceptance there
// shows that the server refuses further connections.
func (p *workerPool) doubt(j *job, c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.isDoubted.Store(true)
	if !j.wasDoubted {
		j.wasDoubted, j.holdsGrowth = true, true
		p.growth.doubts++
	}
}

// recordFailure counts a transaction that has delivered nothing. It halves the limit if the load on the server may be the
// cause.
func (p *workerPool) recordFailure(mayBeOverload bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.failures++
	isBusy := func(w *worker) bool { return w.hasConnected && w.jobs > 0 }
	if mayBeOverload && p.count(isBusy) > 1 {
		p.f.a.concurrency.lower(p.count(isWorking) / 2)
	}
}

// dropUntested lowers the limit, so that an untested connection that has failed is not replaced at once.
func (p *workerPool) dropUntested() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.f.a.concurrency.lower(len(p.workers) - 1)
}
