package delivery

import (
	"cmp"
	"math"
	"net/netip"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/heap"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// AgendaItem is a request for a delivery attempt for one queue.
type AgendaItem struct {
	session.Request             // Agenda.Next sets its fields for outbound queues
	At              mail.Time   // when the queue became or becomes due
	Dest            Destination // the zero value if it is unknown
}

// AgendaLimits holds the concurrency limits of an agenda.
type AgendaLimits struct {
	Sessions       int
	Background     int // how many of the sessions a timer or sweep may start
	PerNetwork     int // connections per network of customers' servers; 0 for no limit
	PerDestination int // upper bound on connections per remote destination; see destLimiter
	MaxWaiting     int
	Starting       int // sessions waiting for the result of their claim; 0 for no limit
}

// Agenda decides which due queues are tried next. The spool decides when a queue is due (spool/retry.go). An agenda
// reads no clock and starts no goroutine.
//
// Each waiting queue has a rank: the time it was added plus a delay that depends on its cause. The lowest rank goes
// first. Logins therefore overtake scheduled retries, but a retry that has waited long enough overtakes new logins.
// With strict priorities, constant logins would starve the retries. The rank is not based on the due time, because
// thousands of retries that became due while the node was down would then precede the first login.
//
// Retries mostly find servers offline and hold their slot for the whole connect timeout, so they may not use all
// slots (AgendaLimits.Background).
//
// Each operation takes O(log n). Within a priority class, the waiting queues of each destination form a heap, and
// the destinations with free capacity form a heap of those heaps.
type Agenda struct {
	limits      AgendaLimits
	destLimiter *destLimiter
	seq         uint64
	waiting     map[spool.QueueName]*waiter
	future      heap.Heap[*waiter] // waiters that are not yet due, ordered by At
	classes     [2]priorityClass   // indexed by foreground and background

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

// waiter is a queue on the agenda's waiting list.
type waiter struct {
	AgendaItem
	rank   mail.Time
	seq    uint64
	bucket *bucket // nil if the queue is not yet due
	index  int
}

// activeQueue is the agenda's state for a queue with a running session.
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
	ready   heap.Heap[*bucket] // buckets whose destination has free capacity
}

// bucket holds the due queues of one priority class and destination, ordered by rank.
type bucket struct {
	dest    Destination
	waiters heap.Heap[*waiter]
	index   int // position in priorityClass.ready; -1 if the destination is full
}

func waiterIndex(w *waiter) *int { return &w.index }

func bucketIndex(b *bucket) *int { return &b.index }

func byRank(a, b *waiter) int { return cmp.Or(cmp.Compare(a.rank, b.rank), byTime(a, b)) }

func byTime(a, b *waiter) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.seq, b.seq)) }

func byTop(a, b *bucket) int { return byRank(a.waiters.Top(), b.waiters.Top()) }

// NewAgenda returns an empty agenda. limiter carries over the destination state of an earlier agenda, and may be nil.
func NewAgenda(l AgendaLimits, limiter *destLimiter) *Agenda {
	if limiter == nil {
		limiter = newDestLimiter()
	}
	a := &Agenda{
		destLimiter: limiter,
		waiting:     map[spool.QueueName]*waiter{},
		future:      heap.Heap[*waiter]{Compare: byTime, Index: waiterIndex},
		running:     map[spool.QueueName]*activeQueue{},
		conns:       map[Destination]int{},
		hasFurther:  map[Destination]bool{},
	}
	for i := range a.classes {
		a.classes[i] = priorityClass{buckets: map[Destination]*bucket{}, ready: heap.Heap[*bucket]{Compare: byTop, Index: bucketIndex}}
	}
	a.SetLimits(l)
	return a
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
func (a *Agenda) Add(now mail.Time, it AgendaItem) bool {
	if r := a.running[it.Queue]; r != nil {
		r.pendingCause = spool.MoreUrgent(r.pendingCause, it.Cause)
		return true
	}
	if w := a.waiting[it.Queue]; w != nil {
		if it.Cause >= w.Cause && it.At >= w.At {
			return true
		}
		a.remove(w)
		w.Cause, w.At = spool.MoreUrgent(w.Cause, it.Cause), min(w.At, it.At)
		w.rank = min(w.rank, now.Add(w.Cause.Properties().Yield))
		a.insert(now, w)
		return true
	}
	if len(a.waiting) >= a.limits.MaxWaiting {
		return false
	}
	a.seq++
	w := &waiter{AgendaItem: it, rank: now.Add(it.Cause.Properties().Yield), seq: a.seq, index: -1}
	a.waiting[it.Queue] = w
	a.insert(now, w)
	return true
}

// insert adds w to its bucket if it is due, and to the future heap otherwise.
func (a *Agenda) insert(now mail.Time, w *waiter) {
	if w.At > now {
		a.future.Push(w)
		return
	}
	c := &a.classes[classOf(w.Cause)]
	b := c.buckets[w.Dest]
	if b == nil {
		b = &bucket{dest: w.Dest, waiters: heap.Heap[*waiter]{Compare: byRank, Index: waiterIndex}, index: -1}
		c.buckets[w.Dest] = b
	}
	w.bucket = b
	b.waiters.Push(w)
	a.fixBucket(c, b)
}

// remove undoes insert.
func (a *Agenda) remove(w *waiter) {
	if w.bucket == nil {
		a.future.Remove(w)
		return
	}
	c, b := &a.classes[classOf(w.Cause)], w.bucket
	w.bucket = nil
	b.waiters.Remove(w)
	a.fixBucket(c, b)
}

// fixBucket updates the presence and position of b in c.ready, and deletes b if it is empty.
func (a *Agenda) fixBucket(c *priorityClass, b *bucket) {
	c.ready.Remove(b) // never compares b, which may have no top waiter
	switch {
	case b.waiters.Len() == 0:
		delete(c.buckets, b.dest)
	case !a.isFull(b.dest):
		c.ready.Push(b)
	}
}

// isFull reports whether dest has reached its connection limit.
func (a *Agenda) isFull(dest Destination) bool {
	if dest.MXSet != "" {
		return a.conns[dest] >= a.destLimiter.connLimit(dest)
	}
	return dest.Network.IsValid() && a.limits.PerNetwork > 0 && a.conns[dest] >= a.limits.PerNetwork
}

// maxConns returns how many connections the session of w may open. That is half of a remote destination's free
// capacity if no other queue is waiting for it, which leaves the rest for later sessions, and otherwise one.
func (a *Agenda) maxConns(w *waiter) int {
	limit := a.destLimiter.connLimit(w.Dest)
	if w.Dest.MXSet == "" || a.isWanted(w.Dest) || limit == math.MaxInt {
		return 1
	}
	return max(1, (limit-a.conns[w.Dest]+1)/2)
}

// isWanted reports whether a due queue is waiting for dest.
func (a *Agenda) isWanted(dest Destination) bool {
	return a.classes[foreground].buckets[dest] != nil || a.classes[background].buckets[dest] != nil
}

// nextWaiter returns the waiter that may start now, or nil if there is none.
func (a *Agenda) nextWaiter() *waiter {
	if a.atPaceLimit() || a.atSessionLimit() {
		return nil
	}
	return a.best()
}

// atPaceLimit reports whether the Starting limit prevents new sessions, even if slots are free.
func (a *Agenda) atPaceLimit() bool { return a.limits.Starting > 0 && a.starting >= a.limits.Starting }

func (a *Agenda) atSessionLimit() bool { return len(a.running) >= a.limits.Sessions }

// best returns the best-ranked waiter whose class and destination have a free slot, or nil if there is none.
func (a *Agenda) best() *waiter {
	var best *waiter
	for i := range a.classes {
		b := a.classes[i].ready.Top()
		isClassFull := i == background && a.background >= a.limits.Background
		if b == nil || isClassFull {
			continue
		}
		if w := b.waiters.Top(); best == nil || byRank(w, best) < 0 {
			best = w
		}
	}
	return best
}

// Next returns the queues to start now, and counts them as running until Done is called.
func (a *Agenda) Next(now mail.Time) []AgendaItem {
	for w := a.future.Top(); w != nil && w.At <= now; w = a.future.Top() {
		a.insert(now, a.future.Pop())
	}
	var out []AgendaItem
	for w := a.nextWaiter(); w != nil; w = a.nextWaiter() {
		a.remove(w)
		delete(a.waiting, w.Queue)
		w.SkipReason, w.SkipFault = a.destLimiter.skipReason(w.AgendaItem, now)
		if w.SkipReason == "" {
			w.MaxConns = a.maxConns(w)
		}
		a.addRunning(w.Queue, &activeQueue{dest: w.Dest, conns: w.MaxConns, class: classOf(w.Cause), starting: true})
		a.starting++
		out = append(out, w.AgendaItem)
	}
	return out
}

// Adopt counts a queue as running, regardless of the limits. It is for sessions that this agenda did not admit.
func (a *Agenda) Adopt(it AgendaItem) {
	if !a.Contains(it.Queue) {
		a.addRunning(it.Queue, &activeQueue{dest: it.Dest, conns: max(it.MaxConns, 1), class: classOf(it.Cause)})
	}
}

func (a *Agenda) addRunning(q spool.QueueName, r *activeQueue) {
	a.running[q] = r
	if r.class == background {
		a.background++
	}
	a.addConns(r.dest, r.conns)
}

// SetFurtherConns records how many connections the session of a customer's queue has beyond its first.
func (a *Agenda) SetFurtherConns(q spool.QueueName, n int) {
	if r := a.running[q]; r != nil && r.dest.Network.IsValid() {
		delta := 1 + n - r.conns
		r.conns += delta
		a.addConns(r.dest, delta)
		a.hasFurther[r.dest] = true
	}
}

// Demand returns the slots that further connections must leave to the waiting queues.
func (a *Agenda) Demand() slotDemand {
	d := slotDemand{isPaced: a.IsThrottled(), isFull: a.atSessionLimit() && a.best() != nil}
	for dest := range a.hasFurther {
		switch {
		case a.conns[dest] == 0:
			delete(a.hasFurther, dest)
		case a.isWanted(dest) && a.isFull(dest):
			if d.networks == nil {
				d.networks = map[netip.Prefix]bool{}
			}
			d.networks[dest.Network] = true
		}
	}
	return d
}

// MarkStarted records that the claim of a queue's session has been granted or denied.
func (a *Agenda) MarkStarted(q spool.QueueName) {
	if r := a.running[q]; r != nil && r.starting {
		r.starting = false
		a.starting--
	}
}

// IsThrottled reports whether a queue is delayed only by the Starting limit.
func (a *Agenda) IsThrottled() bool { return a.atPaceLimit() && !a.atSessionLimit() && a.best() != nil }

// Done records that a queue's session has ended. It returns the most urgent cause added during the session, or
// CauseNone.
func (a *Agenda) Done(q spool.QueueName) (pendingCause spool.Cause) {
	r := a.running[q]
	if r == nil {
		return spool.CauseNone
	}
	a.MarkStarted(q)
	delete(a.running, q)
	if r.class == background {
		a.background--
	}
	a.destLimiter.endProbe(r.dest, q)
	a.addConns(r.dest, -r.conns)
	return r.pendingCause
}

func (a *Agenda) addConns(dest Destination, delta int) {
	if dest == (Destination{}) {
		return
	}
	if a.conns[dest] += delta; a.conns[dest] == 0 {
		delete(a.conns, dest)
	}
	a.fixBuckets(dest)
}

// fixBuckets updates the buckets of dest after its free capacity has changed.
func (a *Agenda) fixBuckets(dest Destination) {
	for i := range a.classes {
		if b := a.classes[i].buckets[dest]; b != nil {
			a.fixBucket(&a.classes[i], b)
		}
	}
}

// ApplyFeedback updates the destination of q with the feedback from its finished session. It must be called before
// Done. If the destination has recovered, it returns the queues that were skipped while it was down.
func (a *Agenda) ApplyFeedback(q spool.QueueName, now mail.Time, fb session.DestFeedback) (retry []spool.QueueName) {
	r := a.running[q]
	if r == nil || r.dest.MXSet == "" {
		return nil
	}
	retry = a.destLimiter.applyFeedback(r.dest, now, fb)
	a.fixBuckets(r.dest)
	return retry
}

// ConfirmUnreachable records that node could not reach the destination of q, and reports whether another node has
// failed too. It must be called before Done.
func (a *Agenda) ConfirmUnreachable(q spool.QueueName, node string) bool {
	r := a.running[q]
	if r == nil || r.dest.MXSet == "" {
		return false
	}
	d := a.destLimiter.get(r.dest)
	if d.failedNode == "" {
		d.failedNode = node
	}
	return d.failedNode != node || d.downReason != ""
}

// HasBacklog reports whether any due queue is waiting for a slot.
func (a *Agenda) HasBacklog() bool { return len(a.waiting) > a.future.Len() }

// NextTime returns the earliest time at which Next may return a queue without a prior call to Add or Done. It
// returns now if a queue can start immediately, and 0 if there is no such time.
func (a *Agenda) NextTime(now mail.Time) mail.Time {
	if a.nextWaiter() != nil {
		return now
	}
	if w := a.future.Top(); w != nil {
		return max(now, w.At)
	}
	return 0
}

// SetLimits changes the limits. Running sessions are not affected.
func (a *Agenda) SetLimits(l AgendaLimits) {
	same := a.limits.PerNetwork == l.PerNetwork && a.limits.PerDestination == l.PerDestination
	a.limits, a.destLimiter.maxConns = l, l.PerDestination
	if same { // the other limits change often and do not affect the buckets
		return
	}
	// A destination without connections is never full. Map order does not matter, because the heap orders the buckets.
	for dest := range a.conns {
		a.fixBuckets(dest)
	}
}

// Contains reports whether a queue is waiting or running.
func (a *Agenda) Contains(q spool.QueueName) bool { return a.waiting[q] != nil || a.running[q] != nil }
