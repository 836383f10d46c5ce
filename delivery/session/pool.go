package session

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail/smtpclient"
)

const (
	maxReadAheadJobs = 16  // jobs that wait for a worker
	maxLookAheadJobs = 512 // the same if further connections need mail with other envelopes

	// slowDelivery is the time per message from which further connections may need such mail.
	slowDelivery = 2 * time.Millisecond
)

// workerPool passes a feeder's jobs to the workers. pool_size.go decides how many there are.
type workerPool struct {
	f    *feeder
	room chan struct{} // signals that the feeder may be able to add a job
	wg   sync.WaitGroup

	target      smtpclient.Target // set before the first connection
	dialCtx     context.Context   // for further connections
	cancelDials context.CancelFunc

	noChunking    atomic.Bool  // the server rejected BDAT or disconnected with several messages unconfirmed
	expectedLimit atomic.Int64 // see conn.expectedLimit

	mu       sync.Mutex // guards what follows, attempt.concurrency, and each worker's member and job's queueEntry
	queue    jobQueue
	isClosed bool      // the feeder has ended
	workers  []*worker // oldest first
	growth   growth
	counted  serverUse // for growth.server
}

// member is the state of a worker in its pool.
type member struct {
	conn         *conn // nil while it has none
	hasConnected bool
	hasDelivered bool
	isRetiring   bool // it takes no more jobs

	jobs      int       // taken and unfinished
	idleSince time.Time // when that became 0
	large     []*job    // those with a large message
}

// growth is what a pool knows about the use of further connections.
type growth struct {
	server netip.AddrPort // of the last first connection
	setup  time.Duration  // how long that took to open

	isMainRoute bool // that was not the fallback
	hasAccepted bool // the server has accepted mail, and no connection has been lost since
	isFrozen    bool // no more workers are started
	failures    int  // since the last delivery
	doubts      int  // unfinished jobs with holdsGrowth
	wasRefused  bool // a further connection was refused; see confirmRefusal
	isClear     bool // the server has said so, as opposed to looking like an outage
	allowed     int  // the workers at the last dial, less those that were refused since

	lostAt      time.Time     // when a connection was last lost
	deliveredAt time.Time     // of the last message
	took        time.Duration // per message, on average
	worked      time.Duration // for all of them
	yielded     int           // slots that ConnSlots.Yield has asked for
	timer       *time.Timer   // calls tick; nil if it is not running
}

func newWorkerPool(f *feeder) *workerPool {
	a := f.a
	p := &workerPool{f: f, room: make(chan struct{}, 1)}
	p.dialCtx, p.cancelDials = context.WithCancel(a.control.dialCtx)
	p.queue.keepsOrder = a.queue.IsAccount() && a.concurrency.ceiling > 1
	return p
}

// put adds a job once there is room. It returns false if the attempt must end.
func (p *workerPool) put(j *job) bool {
	for !p.tryPut(j) {
		select {
		case <-p.room:
		case <-p.f.ctx.Done():
			return false
		case <-p.f.a.control.halted():
			return false
		}
	}
	return true
}

func (p *workerPool) tryPut(j *job) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasRoom() {
		return false
	}
	p.queue.add(j)
	if j.mayBounce { // a new connection could not take it
		p.holdGrowth(j)
	}
	p.wakeWorkers()
	p.grow()
	return true
}

// hasRoom reports whether the queue takes another job. The caller must hold p.mu.
func (p *workerPool) hasRoom() bool {
	c, n := &p.f.a.concurrency, len(p.queue.waiting)
	needsOtherMail := c.most() > 1 && p.growth.took >= slowDelivery && p.queue.free < max(maxReadAheadJobs, 2*c.limit)
	return n < maxReadAheadJobs || needsOtherMail && n < maxLookAheadJobs
}

// refusesLarge reports whether large messages must stay with the feeder for now, where new mail can pass them.
func (p *workerPool) refusesLarge() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.f.sizes.isEnabled && p.hasEnoughLarge()
}

// hasEnoughLarge reports whether more large messages in the queue would be of no use. The caller must hold p.mu.
func (p *workerPool) hasEnoughLarge() bool { return p.queue.large >= 2*p.f.a.concurrency.limit }

// close records that no more jobs will be added.
func (p *workerPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isClosed = true
	p.cancelDials()
	p.wakeWorkers()
}

// wakeWorkers lets each worker look for a job. The caller must hold p.mu.
func (p *workerPool) wakeWorkers() {
	for _, w := range p.workers {
		signal(w.wake)
	}
}

// take returns the next job for w, or nil if there is none now. more is false if there will be none.
func (p *workerPool) take(w *worker) (j *job, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retires(w) {
		return nil, false
	}
	j = p.queue.take(w, func(j *job) bool { return p.suits(j, w) })
	if j == nil {
		isDone := p.isClosed && len(p.queue.waiting) == 0
		return nil, !isDone && !p.retiresIdle(w)
	}
	j.owner = w
	w.jobs++
	if j.isLarge() {
		j.takenAt = time.Now()
		w.large = append(w.large, j)
		p.startTimer()
		signal(p.f.order.settled) // see refusesLarge
	}
	if p.hasRoom() {
		signal(p.room)
	}
	return j, true
}

// suits reports whether j should go to w rather than wait for another worker. The caller must hold p.mu.
func (p *workerPool) suits(j *job, w *worker) bool {
	if len(p.workers) == 1 || j.ahead > 0 {
		return true
	}
	isLastMail := p.queue.free < len(p.workers)
	switch {
	case w.jobs > 0 && (isLastMail || p.hasSlowServer(w.conn)):
		return false
	case (j.wasDoubted || j.mayBounce) && w.conn.isUntested():
		return false
	case j.isLarge() && len(w.large) == 0: // a connection beyond the limit is for small mail
		return p.count(func(o *worker) bool { return len(o.large) > 0 }) < p.f.a.concurrency.limit
	}
	return true
}

// hasSlowServer reports whether round trips hardly matter. A second message in flight would then only add a duplicate
// after a crash. The caller must hold p.mu.
func (p *workerPool) hasSlowServer(c *conn) bool {
	return c != nil && p.growth.took >= max(20*c.RoundTrip, pipelineSlack)
}

// count returns the number of workers that match and are not retiring. The caller must hold p.mu.
func (p *workerPool) count(match func(*worker) bool) (n int) {
	for _, w := range p.workers {
		if !w.isRetiring && match(w) {
			n++
		}
	}
	return n
}

// finish records that later mail need not wait for j. It may be called more than once.
func (p *workerPool) finish(j *job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disown(j)
	p.queue.finish(j)
	if j.holdsGrowth {
		j.holdsGrowth = false
		p.growth.doubts--
	}
	if len(p.workers) > 1 {
		p.wakeWorkers()
	}
	p.grow()
}

// disown undoes take. The caller must hold p.mu.
func (p *workerPool) disown(j *job) {
	w := j.owner
	if w == nil {
		return
	}
	j.owner = nil
	w.large = slices.DeleteFunc(w.large, func(o *job) bool { return o == j })
	w.jobs--
	if w.jobs == 0 {
		w.idleSince = time.Now()
	}
}

// takeAll removes the waiting jobs. The caller must finish them or put them back.
func (p *workerPool) takeAll() []*job {
	p.mu.Lock()
	defer p.mu.Unlock()
	signal(p.room)
	return p.queue.takeAll()
}

// putBack returns jobs to the head of the queue.
func (p *workerPool) putBack(jobs []*job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue.putBack(jobs)
	p.wakeWorkers()
}

func (p *workerPool) hasWaiting() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queue.waiting) > 0
}

func (p *workerPool) hasOthers() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.workers) > 1
}

// sendsProbes reports whether w is the one worker that probes the server of its connection.
func (p *workerPool) sendsProbes(w *worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.workers {
		if o == w || o.conn == nil || o.isRetiring || o.conn.server() != w.conn.server() {
			continue
		}
		isOlder := slices.Index(p.workers, o) < slices.Index(p.workers, w)
		isBetter := isOlder || w.isRetiring
		if o.conn.isUntested() != w.conn.isUntested() {
			isBetter = w.conn.isUntested()
		}
		if isBetter {
			return false
		}
	}
	return true
}
