package plan

import (
	"net/netip"
	"slices"
	"time"

	"bsmtpd/mail"
)

// This file opens and retires connections, within the number that the poolSize allows.

const (
	// minSaving is how much work must wait, beyond the time for opening two connections, to justify one.
	minSaving = 50 * time.Millisecond
	// slowDelivery is the time per message from which it pays to look ahead for mail that further connections can take.
	slowDelivery = 2 * time.Millisecond
	// longTransfer is after how long a large message gets small mail a connection of its own.
	longTransfer = time.Second
	// searchPause follows a futile search for mail for further connections, for each job that it has passed.
	searchPause = 100 * time.Microsecond
)

// pool holds the connections of an attempt.
type pool struct {
	conns  []*conn // oldest first
	lastID ConnID
	size   poolSize
	dials  dialLog
	owners map[envelope]owner // see own

	server netip.AddrPort // of the last first connection
	setup  time.Duration  // how long that took to open
	took   time.Duration  // per message, on average
	worked time.Duration  // for all messages

	failures     int // transactions with a refusal, on all connections
	cutOffs      int // those that were cut off
	messageLimit int // how many messages were answered on the last spent connection, or 0
	unproductive reconnects

	hasAccepted bool // the server has accepted mail, and no connection has been lost since
	isFrozen    bool // no more connections are added
	deliveredAt mail.Time
	repliedAt   mail.Time
	lostAt      mail.Time
	recountAt   mail.Time // see countFree
}

// owner is the connection that has the unanswered jobs with some envelope.
type owner struct {
	conn *conn
	jobs int
}

func (p *pool) find(id ConnID) *conn {
	return p.conns[slices.IndexFunc(p.conns, func(c *conn) bool { return c.id == id })]
}

func (p *pool) remove(c *conn) {
	p.conns = slices.DeleteFunc(p.conns, func(o *conn) bool { return o == c })
}

func (p *pool) count(matches func(*conn) bool) (n int) {
	for _, c := range p.conns {
		if matches(c) {
			n++
		}
	}
	return n
}

// hasJob reports whether a job in flight matches. A nil function matches all.
func (p *pool) hasJob(matches func(*Job) bool) bool {
	return slices.ContainsFunc(p.conns, func(c *conn) bool {
		if matches == nil {
			return len(c.jobs) > 0
		}
		return slices.ContainsFunc(c.jobs, matches)
	})
}

func (p *pool) needsTimer() bool {
	mayGetLong := p.size.most() > 1 && p.hasJob((*Job).IsLarge)
	return mayGetLong || len(p.conns) > 1 || p.dials.notBefore != 0
}

// keepsOrder reports whether the attempt must see to it that mail does not pass other mail on another connection.
func (a *Attempt) keepsOrder() bool { return a.Policy.KeepsOrder && a.pool.size.ceiling > 1 }

// own records that later mail with the envelopes of j must follow it on its connection.
func (a *Attempt) own(j *Job) {
	if !a.keepsOrder() {
		return
	}
	p := &a.pool
	if p.owners == nil {
		p.owners = map[envelope]owner{}
	}
	j.owned = j.To
	for i := range j.owned {
		key := envelope{j.Msg.From, j.owned[i].Address}
		p.owners[key] = owner{j.conn, p.owners[key].jobs + 1}
	}
}

func (a *Attempt) disown(j *Job) {
	for i := range j.owned {
		key := envelope{j.Msg.From, j.owned[i].Address}
		if o := a.pool.owners[key]; o.jobs > 1 {
			a.pool.owners[key] = owner{o.conn, o.jobs - 1}
		} else {
			delete(a.pool.owners, key)
		}
	}
	j.owned = nil
}

// ownerOf returns the connection that j must use, or nil if any will do. isBlocked means that it must wait, because it
// follows mail on two connections, or a ready job with one of the passed envelopes.
func (p *pool) ownerOf(j *Job, passed map[envelope]bool) (c *conn, isBlocked bool) {
	for i := range j.To {
		key := envelope{j.Msg.From, j.To[i].Address}
		switch o := p.owners[key].conn; {
		case passed[key], o != nil && c != nil && o != c:
			return nil, true
		case o != nil:
			c = o
		}
	}
	return c, false
}

// markEnvelopes adds the envelopes of j to a set, if their order matters.
func (a *Attempt) markEnvelopes(j *Job, set *memo[envelope, bool]) {
	for i := 0; i < len(j.To) && a.keepsOrder(); i++ {
		set.put(envelope{j.Msg.From, j.To[i].Address}, true)
	}
}

// countFree counts the ready jobs that any connection could take, up to a limit, and how many of them are small.
func (a *Attempt) countFree(limit int) (free, small int) {
	if a.now < a.pool.recountAt {
		return 0, 0
	}
	var passed memo[envelope, bool]
	for _, j := range a.queue.ready {
		if owner, isBlocked := a.pool.ownerOf(j, passed); owner == nil && !isBlocked && !j.needsLoad() {
			free++
			if !j.IsLarge() {
				small++
			}
		}
		if free == limit {
			break
		}
		a.markEnvelopes(j, &passed)
	}
	if n := len(a.queue.ready); free <= 1 && n > 4*minReady { // a long backlog with one envelope must not be searched at each step
		a.pool.recountAt = a.now.Add(time.Duration(n) * searchPause)
	}
	return free, small
}

// lacksOtherEnvelopes reports whether further connections would find too few ready jobs that they may take.
func (a *Attempt) lacksOtherEnvelopes() bool {
	p := &a.pool
	if p.size.most() == 1 || p.took < slowDelivery {
		return false
	}
	if len(a.queue.ready)%minReady != 0 { // the count is too costly for each job
		return true
	}
	free, _ := a.countFree(minReady)
	return free < minReady
}

// isLong reports whether j is a transfer that other mail does not wait for.
func (a *Attempt) isLong(j *Job) bool {
	return j.conn != nil && j.IsLarge() && a.now.Sub(j.sentAt) >= longTransfer && a.pool.size.most() > 1
}

func (a *Attempt) countLongTransfers() int {
	return a.pool.count(func(c *conn) bool { return slices.ContainsFunc(c.jobs, a.isLong) })
}

// dial opens the connections that the ready mail justifies.
func (a *Attempt) dial() {
	p := &a.pool
	for a.isSending() && len(a.queue.ready) > 0 && !a.failover.isDue && p.dials.allows(a.now) {
		isFurther := len(p.conns) > 0
		if isFurther && !a.needsConn() {
			return
		}
		isRepeat := p.lastID > 0 && !isFurther
		if isRepeat && a.queue.loads.current != nil && a.pick(&conn{}) < 0 { // the server has closed the last one while that waited for the store
			return
		}
		p.lastID++
		c := &conn{id: p.lastID, policy: a.Policy, dial: dialInfo{at: a.now, isFurther: isFurther, recent: p.dials.add(a.now)}}
		p.conns = append(p.conns, c)
		d := Dial{Conn: c.id, IsLocal: a.phase == failed, IsFurther: isFurther, Exclude: a.failover.exclude, Next: a.queue.ready[0]}
		if isFurther {
			p.dials.grewAt, p.dials.grewTo, p.dials.peak = a.now, len(p.conns), p.count((*conn).isOpen)
		}
		if isFurther && !a.Policy.IsShared { // its refusal is no reason to use another address of a customer
			d.Only = p.server
		}
		a.do(d)
	}
}

// needsConn reports whether a further connection would get mail and save time.
func (a *Attempt) needsConn() bool {
	p, size := &a.pool, &a.pool.size
	isInDoubt := p.isFrozen || p.dials.refusal != nil || a.budget.run.all >= ErrorBudget
	if first := p.conns[0]; isInDoubt || len(p.conns) >= size.most() || !first.policy.CanAddConns || first.IsLocal {
		return false
	}
	working := p.count((*conn).isOpen)
	opening := p.count((*conn).isDialing)
	// Beyond the number that has worked, few are at risk at a time. Ban tools count those that fail.
	isRisky := len(p.conns) >= size.proven && opening >= working
	if working == 0 || isRisky {
		return false
	}
	isBusy := a.Policy.SparesLine && working == a.countLongTransfers() && opening == 0 && working <= size.limit
	isDelivering := a.now.Sub(p.deliveredAt) < time.Second || p.count(func(c *conn) bool { return c.delivered > 0 }) > 0
	hasRoom := p.hasAccepted && isDelivering && len(p.conns) < size.limit
	work := time.Duration(len(a.queue.ready)+a.queue.order.jobs.Len()) * p.took
	if !a.queue.isAtEnd { // the backlog probably lasts as long again
		work += p.worked
	}
	isWorthIt := hasRoom && work >= 2*p.setup+minSaving
	if !isBusy && !isWorthIt {
		return false
	}
	idle := p.count(func(c *conn) bool { return len(c.jobs) == 0 && c.state != closing })
	free, small := a.countFree(maxReady)
	hasMail := isWorthIt && free > idle
	if isBusy && small > 0 {
		hasMail = p.hasAccepted || a.hasWorked()
	}
	return hasMail && !slices.ContainsFunc(a.queue.ready, (*Job).needsTestedConn) && !p.hasJob((*Job).needsTestedConn)
}

// hasWorked reports whether the route has accepted mail since it was set, and nothing has failed since.
func (a *Attempt) hasWorked() bool {
	s := &a.State
	hasFailed := s.Failing || s.HasProblem || s.Refusals.Streak.Since != 0 || a.pool.failures > 0
	return !hasFailed && s.LastSuccess > max(a.routeChangedAt, 0)
}

func (e Connected) apply(a *Attempt) {
	p := &a.pool
	c := p.find(e.Conn)
	if c.state == closing { // the driver ends it with QUIT
		return
	}
	c.state, c.Server, c.idleAt = open, e.Server, a.now
	c.credit = initialCredit
	if a.Policy.IsShared {
		c.credit = a.WindowMessages
	}
	if c.IsFallback {
		c.policy = a.Policy.atFallback()
	}
	if !c.dial.isFurther {
		p.hasAccepted = p.hasAccepted && p.server == c.Addr
		p.server, p.setup = c.Addr, a.now.Sub(c.dial.at)
	}
	p.dials.peak = max(p.dials.peak, p.count((*conn).isOpen))
}

// canSpare reports whether another connection is as reliable as c.
func (p *pool) canSpare(c *conn) bool {
	return slices.ContainsFunc(p.conns, func(o *conn) bool {
		isAsReliable := c.isUntested() || !o.isUntested()
		return o != c && o.takesJobs() && isAsReliable
	})
}

// retireIfSpare retires c if the route has too many connections, or if the server seems to refuse this one.
func (a *Attempt) retireIfSpare(c *conn) {
	p := &a.pool
	if len(p.conns) == 1 || !c.takesJobs() || !p.canSpare(c) {
		return
	}
	allowed := p.size.limit
	if a.countLongTransfers() >= allowed {
		allowed++
	}
	c.isRetiring = p.count((*conn).takesJobs) > allowed || c.hasFailedTest() || c.dial.isSilent
}

// ActiveConns returns the number of connections that are not about to close, and whether a Yield would close one.
func (a *Attempt) ActiveConns() (n int, hasSpare bool) {
	working := a.pool.count((*conn).takesJobs)
	return working + a.pool.count((*conn).isDialing), working > 1
}

func (Yield) apply(a *Attempt) {
	for _, c := range slices.Backward(a.pool.conns) {
		if c.takesJobs() && a.pool.canSpare(c) {
			c.isRetiring = true
			return
		}
	}
}

// recordTransfer measures a message that the server has received and answered.
func (a *Attempt) recordTransfer(j *Job, c *conn, took time.Duration) {
	p := &a.pool
	if !c.policy.CanAddConns {
		return
	}
	p.took = movingAverage(p.took, took)
	p.worked += took
	// The first message on a connection has further round trips, or began beside fewer connections.
	isWarm := c.answered > 1 || !c.dial.isFurther || took >= 10*c.RoundTrip
	if isWarm {
		p.size.record(a.now, j.Msg.Size, took, p.count(func(o *conn) bool { return o == c || a.isWorking(o) }))
	}
}

// isWorking reports whether c has mail, and is not an untested connection that the server seems to ignore.
func (a *Attempt) isWorking(c *conn) bool {
	if len(c.jobs) == 0 {
		return false
	}
	return !c.isUntested() || a.now.Sub(c.jobs[0].sentAt) < 2*a.pool.took+a.pool.setup
}

// movingAverage adds a sample to an exponentially weighted average, which is 0 before the first.
func movingAverage(mean, sample time.Duration) time.Duration {
	if mean == 0 {
		return sample
	}
	return (3*mean + sample) / 4
}
