package delivery

import (
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// item is one queue that is to be tried.
type item struct {
	Queue spool.QueueName
	Cause spool.Cause
	At    mail.Time // when it came to be due; in the future: not before
	Site  Site      // where its servers stand; the zero site when that is not known

	// Of mail to the world, when its turn has come.
	Lanes int    // connections that the session may make there
	Aside string // why no connection is made now, and what its queue is told; empty: one is
}

// planLimits bound what runs at the same time. Zero PerNetwork: no such limit.
type planLimits struct {
	Sessions       int
	Background     int // of them, sessions that a timer or sweep started
	PerNetwork     int // customers' servers; in the world it depends on the servers, see destinations
	PerDestination int // at most, in the world
	MaxWaiting     int
	Starting       int // sessions that have not been told their claims' answers; 0: no such limit
	Begin          int // sessions that begin before Renew is called again; 0: no such limit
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
	limits  planLimits
	world   *destinations
	seq     uint64
	waiting map[spool.QueueName]*waiter
	future  ordered[waiter] // by At
	classes [2]class        // foreground, background

	running    map[spool.QueueName]*running
	background int          // of running
	starting   int          // likewise
	begun      int          // since Renew
	sites      map[Site]int // connections
}

const (
	foreground = 0
	background = 1
)

type waiter struct {
	item
	rank  mail.Time
	seq   uint64
	class int
	box   *bucket // nil: not yet due
	place int
}

type running struct {
	site     Site
	lanes    int
	class    int
	again    spool.Cause
	starting bool
}

type class struct {
	buckets map[Site]*bucket
	ready   ordered[bucket] // buckets whose site has room
}

type bucket struct {
	site    Site
	waiters ordered[waiter]
	place   int // in ready; -1: the site is full
}

func waiterPlace(w *waiter) *int { return &w.place }
func bucketPlace(b *bucket) *int { return &b.place }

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
func newPlan(l planLimits, world *destinations) *plan {
	if world == nil {
		world = newDestinations()
	}
	world.most = l.PerDestination
	p := &plan{
		limits:  l,
		world:   world,
		waiting: map[spool.QueueName]*waiter{},
		future:  ordered[waiter]{less: byTime, place: waiterPlace},
		running: map[spool.QueueName]*running{},
		sites:   map[Site]int{},
	}
	for i := range p.classes {
		p.classes[i] = class{buckets: map[Site]*bucket{}, ready: ordered[bucket]{less: byTop, place: bucketPlace}}
	}
	return p
}

// patience is how long a queue lets later, more urgent ones pass.
func patience(c spool.Cause) time.Duration {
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
func (p *plan) Add(now mail.Time, it item) bool {
	if r := p.running[it.Queue]; r != nil {
		r.again = moreUrgent(r.again, it.Cause)
		return true
	}
	if w := p.waiting[it.Queue]; w != nil {
		if it.Cause >= w.Cause && it.At >= w.At {
			return true
		}
		p.take(w)
		w.Cause, w.At = moreUrgent(w.Cause, it.Cause), min(w.At, it.At)
		w.rank = min(w.rank, now.Add(patience(w.Cause)))
		p.put(now, w)
		return true
	}
	if len(p.waiting) >= p.limits.MaxWaiting {
		return false
	}
	p.seq++
	w := &waiter{item: it, rank: now.Add(patience(it.Cause)), seq: p.seq, place: -1}
	p.waiting[it.Queue] = w
	p.put(now, w)
	return true
}

// put lines w up, in the future or in its bucket.
func (p *plan) put(now mail.Time, w *waiter) {
	if w.At > now {
		p.future.push(w)
		return
	}
	w.class = classOf(w.Cause)
	c := &p.classes[w.class]
	b := c.buckets[w.Site]
	if b == nil {
		b = &bucket{site: w.Site, waiters: ordered[waiter]{less: byRank, place: waiterPlace}, place: -1}
		c.buckets[w.Site] = b
	}
	w.box = b
	b.waiters.push(w)
	p.arrange(c, b)
}

// take undoes put.
func (p *plan) take(w *waiter) {
	if w.box == nil {
		p.future.remove(w)
		return
	}
	c, b := &p.classes[w.class], w.box
	w.box = nil
	// The bucket leaves its heap first: without its top it could not be compared.
	if b.place >= 0 {
		c.ready.remove(b)
	}
	b.waiters.remove(w)
	p.arrange(c, b)
}

// arrange brings a bucket's place in ready up to date.
func (p *plan) arrange(c *class, b *bucket) {
	switch {
	case b.waiters.len() == 0:
		if b.place >= 0 {
			c.ready.remove(b)
		}
		delete(c.buckets, b.site)
	case p.full(b.site):
		if b.place >= 0 {
			c.ready.remove(b)
		}
	case b.place >= 0:
		c.ready.fix(b)
	default:
		c.ready.push(b)
	}
}

// full reports whether a site has as many connections as may go there.
func (p *plan) full(s Site) bool {
	if s.Hosts != "" {
		return p.sites[s] >= p.world.room(s)
	}
	return s.Network.IsValid() && p.limits.PerNetwork > 0 && p.sites[s] >= p.limits.PerNetwork
}

// lanes is how many connections the session of w may make: one, and half of the room there if
// nobody else waits for it.
func (p *plan) lanes(w *waiter) int {
	if w.Site.Hosts == "" {
		return 1
	}
	for i := range p.classes {
		if b := p.classes[i].buckets[w.Site]; b != nil && b.waiters.len() > 0 {
			return 1
		}
	}
	return p.world.share(w.Site, p.sites[w.Site])
}

// choose is the waiter that may start now, or nil.
func (p *plan) choose() *waiter {
	if p.slowed() {
		return nil
	}
	return p.candidate()
}

// slowed reports whether none may begin now, whoever has a place.
func (p *plan) slowed() bool {
	return p.limits.Starting > 0 && p.starting >= p.limits.Starting || p.limits.Begin > 0 && p.begun >= p.limits.Begin
}

// Renew begins a new count for the limit Begin.
func (p *plan) Renew() { p.begun = 0 }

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
func (p *plan) Next(now mail.Time) []item {
	for w := p.future.top(); w != nil && w.At <= now; w = p.future.top() {
		p.future.remove(w)
		p.put(now, w)
	}
	var out []item
	for w := p.choose(); w != nil; w = p.choose() {
		p.take(w)
		delete(p.waiting, w.Queue)
		if w.Aside = p.world.aside(w.item, now); w.Aside == "" {
			w.Lanes = p.lanes(w)
		}
		p.running[w.Queue] = &running{site: w.Site, lanes: w.Lanes, class: w.class, starting: true}
		p.starting++
		p.begun++
		if w.class == background {
			p.background++
		}
		p.count(w.Site, w.Lanes)
		out = append(out, w.item)
	}
	return out
}

// Adopt counts a queue as running that was admitted elsewhere, whatever the limits
// are.
func (p *plan) Adopt(it item) {
	if p.Known(it.Queue) {
		return
	}
	r := &running{site: it.Site, lanes: max(it.Lanes, 1), class: classOf(it.Cause)}
	p.running[it.Queue] = r
	if r.class == background {
		p.background++
	}
	p.count(r.site, r.lanes)
}

// Started says that a queue's session knows the answer to its claim.
func (p *plan) Started(q spool.QueueName) {
	if r := p.running[q]; r != nil && r.starting {
		r.starting = false
		p.starting--
	}
}

// Held reports whether a queue that has a place waits for others to have started, or
// for Renew.
func (p *plan) Held() bool { return p.slowed() && p.candidate() != nil }

// Done says that a queue's session has ended. again is the most urgent cause
// that was added meanwhile; CauseNone: nothing was.
func (p *plan) Done(q spool.QueueName) (again spool.Cause) {
	r := p.running[q]
	if r == nil {
		return spool.CauseNone
	}
	p.Started(q)
	delete(p.running, q)
	if r.class == background {
		p.background--
	}
	p.world.over(r.site, q)
	p.count(r.site, -r.lanes)
	return r.again
}

func (p *plan) count(s Site, by int) {
	if s == (Site{}) {
		return
	}
	if p.sites[s] += by; p.sites[s] == 0 {
		delete(p.sites, s)
	}
	p.settle(s)
}

// settle brings the places of a site's buckets up to date when its room has changed.
func (p *plan) settle(s Site) {
	for i := range p.classes {
		if b := p.classes[i].buckets[s]; b != nil {
			p.arrange(&p.classes[i], b)
		}
	}
}

// Met takes what the session of a queue, which is over but not yet Done, has seen of the
// servers in the world. again are queues that can be tried now: they were told not to wait for
// these servers, which answer again.
func (p *plan) Met(q spool.QueueName, now mail.Time, m session.Met) (again []spool.QueueName) {
	r := p.running[q]
	if r == nil || r.site.Hosts == "" {
		return nil
	}
	again = p.world.met(r.site, now, m)
	p.settle(r.site)
	return again
}

// Crowded reports whether a queue that is due waits for a place.
func (p *plan) Crowded() bool { return len(p.waiting) > p.future.len() }

// Wait is the nearest time at which Next may give something without an Add or
// Done before; now, if it would at once; 0 if never.
func (p *plan) Wait(now mail.Time) mail.Time {
	if p.choose() != nil {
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
	p.limits, p.world.most = l, l.PerDestination
	if same { // the others often change, and no site's room with them
		return
	}
	for i := range p.classes {
		c := &p.classes[i]
		for _, b := range c.buckets { // the order does not matter: each finds its own place
			p.arrange(c, b)
		}
	}
}

// Known reports whether a queue waits or runs.
func (p *plan) Known(q spool.QueueName) bool { return p.waiting[q] != nil || p.running[q] != nil }

// moreUrgent is the more urgent of two causes.
func moreUrgent(a, b spool.Cause) spool.Cause {
	if a == spool.CauseNone || b != spool.CauseNone && b < a {
		return b
	}
	return a
}
