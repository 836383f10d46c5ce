package session

import "time"

// This file records in a workerPool what happens on its connections.

// beginDial reports whether the next connection is a further one, and returns what applies to such a connection.
func (p *workerPool) beginDial() (isFurther bool, g growth) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.allowed = len(p.workers)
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

// freeze keeps the pool from starting more workers.
func (p *workerPool) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.isFrozen = true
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
	g.deliveredAt = time.Now()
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
	if p.count(isConnected) > 0 && !p.f.a.isHalted() {
		p.growth.allowed--
		p.growth.wasRefused = true
	}
}

// minSilence is how much longer than expected a server must have sent no greeting for that to count as a refusal.
const minSilence = time.Second

// recordSilence records that a further connection, which was dialed at start, has been given up for lack of a reply.
func (p *workerPool) recordSilence(start time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g := &p.growth
	switch {
	case p.count(isInLongTransfer) > 0: // that may fill the line
		g.isFrozen = true
	case g.hasAccepted && g.deliveredAt.Sub(start) > 3*g.setup+minSilence:
		g.allowed--
		g.wasRefused = true
		p.confirmRefusal()
	default:
		g.hasAccepted = false
	}
}

// confirmRefusal lowers the limit after a delivery, which shows that a refusal was no outage. The caller must hold p.mu.
func (p *workerPool) confirmRefusal() {
	a, g := p.f.a, &p.growth
	if !g.wasRefused {
		return
	}
	g.wasRefused = false
	allowed := max(g.allowed, 1)
	if allowed != a.concurrency.refusedAbove {
		a.deps.Log.Info("the server refuses further connections; using fewer", "queue", a.queue, "remote", g.server, "connections", allowed)
	}
	a.concurrency.refuse(allowed, a.now())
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
		p.growth.allowed--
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
