package delivery

import (
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// planItem is one queue that is to be tried.
type planItem struct {
	Queue spool.QueueName
	Cause spool.Cause
	At    mail.Time   // when it came to be due; in the future: not before
	Dest  Destination // where its servers stand; the zero site when that is not known

	// Of mail to the world, when its turn has come.
	MaxConns   int    // connections that the session may make there
	SkipReason string // why no connection is made now, and what its queue is told; empty: one is
}

// planLimits bound what runs at the same time. Zero PerNetwork: no such limit.
type planLimits struct {
	Sessions       int
	Background     int // of them, sessions that a timer or sweep started
	PerNetwork     int // customers' servers; in the world it depends on the servers, see destinations
	PerDestination int // at most, in the world
	MaxWaiting     int
	Starting       int // sessions that have not been told their claims' answers; 0: no such limit
	Admissions     int // sessions that begin before Renew is called again; 0: no such limit
}

// plan says which of the queues that are due are tried next; when one is due, spool says
// (spool/retry.go). It is pure: no clock, no goroutine.
//
// Order: every waiting queue has a rank, the time when it was added plus a
// patience that depends on its cause. The least rank goes first, so logins pass
// timers, yet a timer that has waited long enough passes fresh logins: nothing
// starves. (Strict classes were not enough: a provider with logins all day would
// never come to its timers.) Rank counts from the moment of adding and not from
// the due time, or thousands of timers that came due while the node was down
// would all pass the first login after it.
//
// Timers mostly meet servers that are offline and hold their place for the whole
// connect timeout, so they may never take all places (Background).
//
// Each operation takes O(log n): within a class of causes the waiting queues of
// one site form a heap, and the sites that have room form a heap of heaps.
type plan struct {
	limits      planLimits
	destLimiter *destLimiter
	seq         uint64
	waiting     map[spool.QueueName]*waiter
	future      indexedHeap[waiter] // by At
	classes     [2]priorityClass    // foreground, background

	running    map[spool.QueueName]*activeQueue
	background int                 // of running
	starting   int                 // likewise
	admitted   int                 // since Renew
	conns      map[Destination]int // connections
}

const (
	foreground = 0
	background = 1
)

type waiter struct {
	planItem
	rank   mail.Time
	seq    uint64
	class  int
	bucket *bucket // nil: not yet due
	index  int
}

type activeQueue struct {
	dest         Destination
	conns        int
	class        int
	pendingCause spool.Cause
	starting     bool
}

type priorityClass struct {
	buckets map[Destination]*bucket
	ready   indexedHeap[bucket] // buckets whose site has room
}

type bucket struct {
	dest    Destination
	waiters indexedHeap[waiter]
	index   int // in ready; -1: the site is full
}

func waiterIndex(w *waiter) *int { return &w.index }
func bucketIndex(b *bucket) *int { return &b.index }

func byRank(a, b *waiter) bool {
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	if a.At != b.At {
		return a.At < b.At
	}
	return a.seq < b.seq
}

func byTime(a, b *waiter) bool {
	if a.At != b.At {
		return a.At < b.At
	}
	return a.seq < b.seq
}

func byTop(a, b *bucket) bool { return byRank(a.waiters.top(), b.waiters.top()) }

// newPlan makes an empty plan. world is what an earlier one knew; nil: nothing is known.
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
	}
	for i := range p.classes {
		p.classes[i] = priorityClass{buckets: map[Destination]*bucket{}, ready: indexedHeap[bucket]{less: byTop, index: bucketIndex}}
	}
	return p
}

// rankDelay is how long a queue lets later, more urgent ones pass.
func rankDelay(c spool.Cause) time.Duration {
	switch {
	case c < spool.CauseNew:
		return 0
	case c < spool.CauseTimer:
		return 30 * time.Second
	case c < spool.CauseSweep:
		return 5 * time.Minute
	}
	return 20 * time.Minute
}

func classOf(c spool.Cause) int {
	if c >= spool.CauseTimer {
		return background
	}
	return foreground
}

// Add puts a queue on the list. One that waits already takes the more urgent
// cause and the earlier time; one that runs is marked to be told by Done. false:
// the list is full; the queue stays due in its row, so read the rows later.
func (p *plan) Add(now mail.Time, it planItem) bool {
	if r := p.running[it.Queue]; r != nil {
		r.pendingCause = moreUrgent(r.pendingCause, it.Cause)
		return true
	}
	if w := p.waiting[it.Queue]; w != nil {
		if it.Cause >= w.Cause && it.At >= w.At {
			return true
		}
		p.remove(w)
		w.Cause, w.At = moreUrgent(w.Cause, it.Cause), min(w.At, it.At)
		w.rank = min(w.rank, now.Add(rankDelay(w.Cause)))
		p.insert(now, w)
		return true
	}
	if len(p.waiting) >= p.limits.MaxWaiting {
		return false
	}
	p.seq++
	w := &waiter{planItem: it, rank: now.Add(rankDelay(it.Cause)), seq: p.seq, index: -1}
	p.waiting[it.Queue] = w
	p.insert(now, w)
	return true
}

// insert lines w up, in the future or in its bucket.
func (p *plan) insert(now mail.Time, w *waiter) {
	if w.At > now {
		p.future.push(w)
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
	b.waiters.push(w)
	p.fixBucket(c, b)
}

// remove undoes put.
func (p *plan) remove(w *waiter) {
	if w.bucket == nil {
		p.future.remove(w)
		return
	}
	c, b := &p.classes[w.class], w.bucket
	w.bucket = nil
	// The bucket leaves its heap first: without its top it could not be compared.
	if b.index >= 0 {
		c.ready.remove(b)
	}
	b.waiters.remove(w)
	p.fixBucket(c, b)
}

// fixBucket brings a bucket's place in ready up to date.
func (p *plan) fixBucket(c *priorityClass, b *bucket) {
	switch {
	case b.waiters.len() == 0:
		if b.index >= 0 {
			c.ready.remove(b)
		}
		delete(c.buckets, b.dest)
	case p.isFull(b.dest):
		if b.index >= 0 {
			c.ready.remove(b)
		}
	case b.index >= 0:
		c.ready.fix(b)
	default:
		c.ready.push(b)
	}
}

// isFull reports whether a site has as many connections as may go there.
func (p *plan) isFull(dest Destination) bool {
	if dest.MXSet != "" {
		return p.conns[dest] >= p.destLimiter.connLimit(dest)
	}
	return dest.Network.IsValid() && p.limits.PerNetwork > 0 && p.conns[dest] >= p.limits.PerNetwork
}

// maxConns is how many connections the session of w may make: one, and half of the room there if
// nobody else waits for it.
func (p *plan) maxConns(w *waiter) int {
	if w.Dest.MXSet == "" {
		return 1
	}
	for i := range p.classes {
		if b := p.classes[i].buckets[w.Dest]; b != nil && b.waiters.len() > 0 {
			return 1
		}
	}
	return p.destLimiter.sessionConns(w.Dest, p.conns[w.Dest])
}

// nextWaiter is the waiter that may start now, or nil.
func (p *plan) nextWaiter() *waiter {
	if p.atPaceLimit() {
		return nil
	}
	return p.candidate()
}

// atPaceLimit reports whether none may begin now, whoever has a place.
func (p *plan) atPaceLimit() bool {
	return p.limits.Starting > 0 && p.starting >= p.limits.Starting || p.limits.Admissions > 0 && p.admitted >= p.limits.Admissions
}

// ResetAdmissions begins a new count for the limit Begin.
func (p *plan) ResetAdmissions() { p.admitted = 0 }

// candidate is the waiter that has a place, or nil.
func (p *plan) candidate() *waiter {
	if len(p.running) >= p.limits.Sessions {
		return nil
	}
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

// Next gives the queues to start now, and counts them as running until Done.
func (p *plan) Next(now mail.Time) []planItem {
	for w := p.future.top(); w != nil && w.At <= now; w = p.future.top() {
		p.future.remove(w)
		p.insert(now, w)
	}
	var out []planItem
	for w := p.nextWaiter(); w != nil; w = p.nextWaiter() {
		p.remove(w)
		delete(p.waiting, w.Queue)
		if w.SkipReason = p.destLimiter.skipReason(w.planItem, now); w.SkipReason == "" {
			w.MaxConns = p.maxConns(w)
		}
		p.running[w.Queue] = &activeQueue{dest: w.Dest, conns: w.MaxConns, class: w.class, starting: true}
		p.starting++
		p.admitted++
		if w.class == background {
			p.background++
		}
		p.addConns(w.Dest, w.MaxConns)
		out = append(out, w.planItem)
	}
	return out
}

// Adopt counts a queue as running that was admitted elsewhere, whatever the limits
// are.
func (p *plan) Adopt(it planItem) {
	if p.Contains(it.Queue) {
		return
	}
	r := &activeQueue{dest: it.Dest, conns: max(it.MaxConns, 1), class: classOf(it.Cause)}
	p.running[it.Queue] = r
	if r.class == background {
		p.background++
	}
	p.addConns(r.dest, r.conns)
}

// MarkStarted says that a queue's session knows the answer to its claim.
func (p *plan) MarkStarted(q spool.QueueName) {
	if r := p.running[q]; r != nil && r.starting {
		r.starting = false
		p.starting--
	}
}

// IsThrottled reports whether a queue that has a place waits for others to have started, or
// for Renew.
func (p *plan) IsThrottled() bool { return p.atPaceLimit() && p.candidate() != nil }

// Done says that a queue's session has ended. again is the most urgent cause
// that was added meanwhile; CauseNone: nothing was.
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

// fixBuckets brings the places of a site's buckets up to date when its room has changed.
func (p *plan) fixBuckets(dest Destination) {
	for i := range p.classes {
		if b := p.classes[i].buckets[dest]; b != nil {
			p.fixBucket(&p.classes[i], b)
		}
	}
}

// ApplyFeedback takes what the session of a queue, which is over but not yet Done, has seen of the
// servers in the world. again are queues that can be tried now: they were told not to wait for
// these servers, which answer again.
func (p *plan) ApplyFeedback(q spool.QueueName, now mail.Time, fb session.DestFeedback) (retry []spool.QueueName) {
	r := p.running[q]
	if r == nil || r.dest.MXSet == "" {
		return nil
	}
	retry = p.destLimiter.applyFeedback(r.dest, now, fb)
	p.fixBuckets(r.dest)
	return retry
}

// HasBacklog reports whether a queue that is due waits for a place.
func (p *plan) HasBacklog() bool { return len(p.waiting) > p.future.len() }

// NextTime is the nearest time at which Next may give something without an Add or
// Done before; now, if it would at once; 0 if never.
func (p *plan) NextTime(now mail.Time) mail.Time {
	if p.nextWaiter() != nil {
		return now
	}
	if w := p.future.top(); w != nil {
		return max(now, w.At)
	}
	return 0
}

// SetLimits changes the limits. What runs goes on.
func (p *plan) SetLimits(l planLimits) {
	same := p.limits.PerNetwork == l.PerNetwork && p.limits.PerDestination == l.PerDestination
	p.limits, p.destLimiter.maxConns = l, l.PerDestination
	if same { // the others often change, and no site's room with them
		return
	}
	for i := range p.classes {
		c := &p.classes[i]
		for _, b := range c.buckets { // the order does not matter: each finds its own place
			p.fixBucket(c, b)
		}
	}
}

// Contains reports whether a queue waits or runs.
func (p *plan) Contains(q spool.QueueName) bool { return p.waiting[q] != nil || p.running[q] != nil }

// moreUrgent is the more urgent of two causes.
func moreUrgent(a, b spool.Cause) spool.Cause {
	if a == spool.CauseNone || b != spool.CauseNone && b < a {
		return b
	}
	return a
}
