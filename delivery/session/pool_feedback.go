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
	if g.server != c.Remote {
		p.countAs(serverUse{})
	}
	g.server, g.setup = c.Remote, setup
	p.recount()
}

// recordDisconnect records that the connection of w has ended. isLost means that the route may be failing.
func (p *workerPool) recordDisconnect(w *worker, isLost bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := &p.growth; isLost {
		g.hasAccepted = false
		g.lostAt = time.Now()
		g.wasRefused, g.isClear = p.mayHaveBeenReplaced(w), false
	}
	w.conn = nil
	p.wakeWorkers() // another may have to send the probes
}

// mayHaveBeenReplaced reports whether w has lost its connection just after the route opened its only other one. Some
// servers keep only the newest. The caller must hold p.mu.
func (p *workerPool) mayHaveBeenReplaced(w *worker) bool {
	isNew := func(o *worker) bool { return o != w && !o.hasDelivered }
	if len(p.workers) != 2 || p.count(isNew) != 1 {
		return false
	}
	p.growth.allowed = 1
	return true
}

// freeze keeps the pool from starting more workers.
func (p *workerPool) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.growth.isFrozen = true
}

// recordTransfer records that the server has accepted j from w, or else has rejected it after the same work.
func (p *workerPool) recordTransfer(w *worker, j *job, c *conn, isDelivered bool) {
	a, g := p.f.a, &p.growth
	if a.concurrency.ceiling == 1 || c.isFallback {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	sending := p.countSending(c)
	if isDelivered {
		p.recordDelivery(w, j)
	}
	g.took = movingAverage(g.took, j.took)
	g.worked += j.took
	isSaturated := p.queue.free > 0 || p.count(func(o *worker) bool { return o.jobs == 0 }) == 0
	a.concurrency.record(delivery{at: time.Now(), size: j.msg.Size, took: j.took, connections: sending, isSaturated: isSaturated})
	if p.hasRoom() {
		signal(p.room)
	}
}

// recordDelivery is the part of recordTransfer for an accepted message. The caller must hold p.mu.
func (p *workerPool) recordDelivery(w *worker, j *job) {
	g := &p.growth
	w.hasDelivered = true
	g.hasAccepted, g.failures = true, 0
	g.deliveredAt = time.Now()
	if j.holdsGrowth && j.doubtedAt.After(g.lostAt) {
		g.wasRefused, g.isClear = true, true
	}
	p.confirmRefusal()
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

// recordRefusal records that a further connection could not be used while another was open. isClear means that the
// server has accepted the TCP connection.
func (p *workerPool) recordRefusal(isClear bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.count(isConnected) > 0 && !p.f.a.isHalted() {
		p.growth.allowed--
		p.growth.wasRefused, p.growth.isClear = true, isClear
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
		g.wasRefused, g.isClear = true, true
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
	a.concurrency.refuse(allowed, g.isClear, a.now())
}

// doubt records that j was refused on an untested connection, and is sent again on another. Its acceptance there
// shows that the server refuses further connections, unless the others were lost too.
func (p *workerPool) doubt(j *job, c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.isDoubted.Store(true)
	if !j.wasDoubted {
		j.wasDoubted = true
		p.holdGrowth(j)
		p.growth.allowed--
		if p.count(isConnected) > 1 {
			j.doubtedAt = time.Now()
		}
	}
}

// holdGrowth keeps the pool from starting workers until j is finished. The caller must hold p.mu.
func (p *workerPool) holdGrowth(j *job) {
	if !j.holdsGrowth {
		j.holdsGrowth = true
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
