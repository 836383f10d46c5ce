package delivery

import (
	"container/heap"
	"net/netip"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// planItem is a request for a delivery attempt for one queue.
type planItem struct {
	Queue spool.QueueName
	Cause spool.Cause
	At    mail.Time   // when the queue became or becomes due
	Dest  Destination // the zero value if it is unknown

	// The following fields are set by plan.Next and apply to outbound queues.
	MaxConns   int        // connections that the session may open
	SkipReason string     // if not empty, the attempt fails for this reason without connecting
	SkipFault  fault.Info // describes SkipReason
}

// planLimits holds the concurrency limits of a plan.
type planLimits struct {
	Sessions       int
	Background     int // how many of the sessions a timer or sweep may start
	PerNetwork     int // connections per network of customers' servers; 0 for no limit
	PerDestination int // upper bound on connections per remote destination; see destLimiter
	MaxWaiting     int
	Starting       int // sessions waiting for the result of their claim; 0 for no limit
}

// plan decides which due queues are tried next. The spool decides when a queue is due (spool/retry.go). A plan
// reads no clock and starts no goroutine.
//
// Each waiting queue has a rank: the time it was added plus a delay that depends on its cause. The lowest rank goes
// first. Logins therefore overtake scheduled retries, but a retry that has waited long enough overtakes new logins.
// With strict priorities, constant logins would starve the retries. The rank is not based on the due time, because
// thousands of retries that became due while the node was down would then precede the first login.
//
// Retries mostly find servers offline and hold their slot for the whole connect timeout, so they may not use all
// slots (planLimits.Background).
//
// Each operation takes O(log n). Within a priority class, the waiting queues of each destination form a heap, and
// the destinations with free capacity form a heap of those heaps.
type plan struct {
	limits      planLimits
	destLimiter *destLimiter
	seq         uint64
	waiting     map[spool.QueueName]*waiter
	future      indexedHeap[waiter] // waiters that are not yet due, ordered by At
	classes     [2]priorityClass    // indexed by foreground and background

	running    map[spool.QueueName]*activeQueue
	background int                  // running queues in the background class
	starting   int                  // running queues that await the result of their claim
	conns      map[Destination]int  // connections allotted to running queues
	hasFurther map[Destination]bool // networks for which SetFurtherConns was called
}

const (
	foreground = 0
	background = 1
)

// waiter is a queue on the plan's waiting list.
type waiter struct {
	planItem
	rank   mail.Time
	seq    uint64
	class  int
	bucket *bucket // nil if the queue is not yet due
	index  int
}

// activeQueue is the plan's state for a queue with a running session.
type activeQueue struct {
	dest         Destination
	conns        int
	class        int
	pendingCause spool.Cause
	starting     bool
}

// priorityClass holds the due queues of the foreground or background class, grouped by destination.
type priorityClass struct {
	buckets map[Destination]*bucket
	ready   indexedHeap[bucket] // buckets whose destination has free capacity
}

// bucket holds the due queues of one priority class and destination, ordered by rank.
type bucket struct {
	dest    Destination
	waiters indexedHeap[waiter]
	index   int // position in priorityClass.ready; -1 if the destination is full
}

func waiterIndex(w *waiter) *int { return &w.index }
func bucketIndex(b *bucket) *int { return &b.index }

func byRank(a, b *waiter) bool {
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	return byTime(a, b)
}

func byTime(a, b *waiter) bool {
	if a.At != b.At {
		return a.At < b.At
	}
	return a.seq < b.seq
}

func byTop(a, b *bucket) bool { return byRank(a.waiters.top(), b.waiters.top()) }

// newPlan returns an empty plan. limiter carries over the destination state of an earlier plan, and may be nil.
func newPlan(l planLimits, limiter *destLimiter) *plan {
	if limiter == nil {
		limiter = newDestLimiter()
	}
	limiter.maxConns = l.PerDestination
	p := &plan{
		limits:      l,
		destLimiter: limiter,
		waiting:     map[spool.QueueName]*waiter{},
		future:      indexedHeap[waiter]{less: byTime, index: waiterIndex},
		running:     map[spool.QueueName]*activeQueue{},
		conns:       map[Destination]int{},
		hasFurther:  map[Destination]bool{},
	}
	for i := range p.classes {
		p.classes[i] = priorityClass{buckets: map[Destination]*bucket{}, ready: indexedHeap[bucket]{less: byTop, index: bucketIndex}}
	}
	return p
}

// classOf returns the priority class of a cause. All retries are in the background.
func classOf(c spool.Cause) int {
	if c.Properties().Background {
		return background
	}
	return foreground
}

// Add puts a queue on the waiting list. If the queue is already waiting, it takes the more urgent cause and the
// earlier time. If it is running, the cause is saved for Done to return. Add returns false if the list is full. The
// queue then stays due in the spool, which the caller must rescan later.
func (p *plan) Add(now mail.Time, it planItem) bool {
	if r := p.running[it.Queue]; r != nil {
		r.pendingCause = spool.MoreUrgent(r.pendingCause, it.Cause)
		return true
	}
	if w := p.waiting[it.Queue]; w != nil {
		if it.Cause >= w.Cause && it.At >= w.At {
			return true
		}
		p.remove(w)
		w.Cause, w.At = spool.MoreUrgent(w.Cause, it.Cause), min(w.At, it.At)
		w.rank = min(w.rank, now.Add(w.Cause.Properties().Yield))
		p.insert(now, w)
		return true
	}
	if len(p.waiting) >= p.limits.MaxWaiting {
		return false
	}
	p.seq++
	w := &waiter{planItem: it, rank: now.Add(it.Cause.Properties().Yield), seq: p.seq, index: -1}
	p.waiting[it.Queue] = w
	p.insert(now, w)
	return true
}

// insert adds w to its bucket if it is due, and to the future heap otherwise.
func (p *plan) insert(now mail.Time, w *waiter) {
	if w.At > now {
		heap.Push(&p.future, w)
		return
	}
	w.class = classOf(w.Cause)
	c := &p.classes[w.class]
	b := c.buckets[w.Dest]
	if b == nil {
		b = &bucket{dest: w.Dest, waiters: indexedHeap[waiter]{less: byRank, index: waiterIndex}, index: -1}
		c.buckets[w.Dest] = b
	}
	w.bucket = b
	heap.Push(&b.waiters, w)
	p.fixBucket(c, b)
}

// remove undoes insert.
func (p *plan) remove(w *waiter) {
	if w.bucket == nil {
		p.future.remove(w)
		return
	}
	c, b := &p.classes[w.class], w.bucket
	w.bucket = nil
	b.waiters.remove(w)
	p.fixBucket(c, b)
}

// fixBucket updates the presence and position of b in c.ready, and deletes b if it is empty.
func (p *plan) fixBucket(c *priorityClass, b *bucket) {
	c.ready.remove(b) // never compares b, which may have no top waiter
	switch {
	case b.waiters.Len() == 0:
		delete(c.buckets, b.dest)
	case !p.isFull(b.dest):
		heap.Push(&c.ready, b)
	}
}

// isFull reports whether dest has reached its connection limit.
func (p *plan) isFull(dest Destination) bool {
	if dest.MXSet != "" {
		return p.conns[dest] >= p.destLimiter.connLimit(dest)
	}
	return dest.Network.IsValid() && p.limits.PerNetwork > 0 && p.conns[dest] >= p.limits.PerNetwork
}

// maxConns returns how many connections the session of w may open. That is half of a remote destination's free
// capacity if no other queue is waiting for it, and otherwise one.
func (p *plan) maxConns(w *waiter) int {
	if w.Dest.MXSet == "" || p.isWanted(w.Dest) {
		return 1
	}
	return p.destLimiter.sessionConns(w.Dest, p.conns[w.Dest])
}

// isWanted reports whether a due queue is waiting for dest.
func (p *plan) isWanted(dest Destination) bool {
	return p.classes[foreground].buckets[dest] != nil || p.classes[background].buckets[dest] != nil
}

// nextWaiter returns the waiter that may start now, or nil if there is none.
func (p *plan) nextWaiter() *waiter {
	if p.atPaceLimit() {
		return nil
	}
	return p.candidate()
}

// atPaceLimit reports whether the Starting limit prevents new sessions, even if slots are free.
func (p *plan) atPaceLimit() bool {
	return p.limits.Starting > 0 && p.starting >= p.limits.Starting
}

// candidate returns the best-ranked waiter for which a slot is free, or nil if there is none.
func (p *plan) candidate() *waiter {
	if len(p.running) >= p.limits.Sessions {
		return nil
	}
	return p.best()
}

// best is like candidate, but ignores the limit on all sessions.
func (p *plan) best() *waiter {
	var best *waiter
	for i := range p.classes {
		b := p.classes[i].ready.top()
		if b == nil || i == background && p.background >= p.limits.Background {
			continue
		}
		if w := b.waiters.top(); best == nil || byRank(w, best) {
			best = w
		}
	}
	return best
}

// Next returns the queues to start now, and counts them as running until Done is called.
func (p *plan) Next(now mail.Time) []planItem {
	for w := p.future.top(); w != nil && w.At <= now; w = p.future.top() {
		p.future.remove(w)
		p.insert(now, w)
	}
	var out []planItem
	for w := p.nextWaiter(); w != nil; w = p.nextWaiter() {
		p.remove(w)
		delete(p.waiting, w.Queue)
		w.SkipReason, w.SkipFault = p.destLimiter.skipReason(w.planItem, now)
		if w.SkipReason == "" {
			w.MaxConns = p.maxConns(w)
		}
		p.addRunning(w.Queue, &activeQueue{dest: w.Dest, conns: w.MaxConns, class: w.class, starting: true})
		p.starting++
		out = append(out, w.planItem)
	}
	return out
}

// Adopt counts a queue as running, regardless of the limits. It is for sessions that this plan did not admit.
func (p *plan) Adopt(it planItem) {
	if !p.Contains(it.Queue) {
		p.addRunning(it.Queue, &activeQueue{dest: it.Dest, conns: max(it.MaxConns, 1), class: classOf(it.Cause)})
	}
}

func (p *plan) addRunning(q spool.QueueName, r *activeQueue) {
	p.running[q] = r
	if r.class == background {
		p.background++
	}
	p.addConns(r.dest, r.conns)
}

// SetFurtherConns records how many connections the session of a customer's queue has beyond its first.
func (p *plan) SetFurtherConns(q spool.QueueName, n int) {
	if r := p.running[q]; r != nil && r.dest.Network.IsValid() {
		delta := 1 + n - r.conns
		r.conns += delta
		p.addConns(r.dest, delta)
		p.hasFurther[r.dest] = true
	}
}

// Demand returns the slots that further connections must leave to the waiting queues.
func (p *plan) Demand() slotDemand {
	d := slotDemand{isPaced: p.IsThrottled(), isFull: len(p.running) >= p.limits.Sessions && p.best() != nil}
	for dest := range p.hasFurther {
		switch {
		case p.conns[dest] == 0:
			delete(p.hasFurther, dest)
		case p.isWanted(dest) && p.isFull(dest):
			if d.networks == nil {
				d.networks = map[netip.Prefix]bool{}
			}
			d.networks[dest.Network] = true
		}
	}
	return d
}

// MarkStarted records that the claim of a queue's session has been granted or denied.
func (p *plan) MarkStarted(q spool.QueueName) {
	if r := p.running[q]; r != nil && r.starting {
		r.starting = false
		p.starting--
	}
}

// IsThrottled reports whether a queue is delayed only by the Starting limit.
func (p *plan) IsThrottled() bool { return p.atPaceLimit() && p.candidate() != nil }

// Done records that a queue's session has ended. It returns the most urgent cause added during the session, or
// CauseNone.
func (p *plan) Done(q spool.QueueName) (pendingCause spool.Cause) {
	r := p.running[q]
	if r == nil {
		return spool.CauseNone
	}
	p.MarkStarted(q)
	delete(p.running, q)
	if r.class == background {
		p.background--
	}
	p.destLimiter.endProbe(r.dest, q)
	p.addConns(r.dest, -r.conns)
	return r.pendingCause
}

func (p *plan) addConns(dest Destination, delta int) {
	if dest == (Destination{}) {
		return
	}
	if p.conns[dest] += delta; p.conns[dest] == 0 {
		delete(p.conns, dest)
	}
	p.fixBuckets(dest)
}

// fixBuckets updates the buckets of dest after its free capacity has changed.
func (p *plan) fixBuckets(dest Destination) {
	for i := range p.classes {
		if b := p.classes[i].buckets[dest]; b != nil {
			p.fixBucket(&p.classes[i], b)
		}
	}
}

// ApplyFeedback updates the destination of q with the feedback from its finished session. It must be called before
// Done. If the destination has recovered, it returns the queues that were skipped while it was down.
func (p *plan) ApplyFeedback(q spool.QueueName, now mail.Time, fb session.DestFeedback) (retry []spool.QueueName) {
	r := p.running[q]
	if r == nil || r.dest.MXSet == "" {
		return nil
	}
	retry = p.destLimiter.applyFeedback(r.dest, now, fb)
	p.fixBuckets(r.dest)
	return retry
}

// ConfirmUnreachable records that node could not reach the destination of q, and reports whether another node has
// failed too. It must be called before Done.
func (p *plan) ConfirmUnreachable(q spool.QueueName, node string) bool {
	r := p.running[q]
	if r == nil || r.dest.MXSet == "" {
		return false
	}
	d := p.destLimiter.get(r.dest)
	if d.failedNode == "" {
		d.failedNode = node
	}
	return d.failedNode != node || d.downReason != ""
}

// HasBacklog reports whether any due queue is waiting for a slot.
func (p *plan) HasBacklog() bool { return len(p.waiting) > p.future.Len() }

// NextTime returns the earliest time at which Next may return a queue without a prior call to Add or Done. It
// returns now if a queue can start immediately, and 0 if there is no such time.
func (p *plan) NextTime(now mail.Time) mail.Time {
	if p.nextWaiter() != nil {
		return now
	}
	if w := p.future.top(); w != nil {
		return max(now, w.At)
	}
	return 0
}

// SetLimits changes the limits. Running sessions are not affected.
func (p *plan) SetLimits(l planLimits) {
	same := p.limits.PerNetwork == l.PerNetwork && p.limits.PerDestination == l.PerDestination
	p.limits, p.destLimiter.maxConns = l, l.PerDestination
	if same { // the other limits change often and do not affect the buckets
		return
	}
	for i := range p.classes {
		c := &p.classes[i]
		for _, b := range c.buckets { // map order does not matter, because the heap orders the buckets
			p.fixBucket(c, b)
		}
	}
}

// Contains reports whether a queue is waiting or running.
func (p *plan) Contains(q spool.QueueName) bool { return p.waiting[q] != nil || p.running[q] != nil }
