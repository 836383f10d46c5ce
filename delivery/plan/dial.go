package plan

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/mail"
)

// This file finds out what it means if a connection cannot be opened.

const (
	// dialTimeout is after how long a further connection counts as refused, beyond three times as long as the first took. A
	// server with few processes sends no greeting while they are busy.
	dialTimeout = 5 * time.Second
	// minSilence replaces it if the server has delivered other mail meanwhile.
	minSilence = time.Second
	// slotRetry is when a connection is tried again for which the node had no slot.
	slotRetry = 500 * time.Millisecond

	// An untested connection is closed after maxFailedTests refusals, or maxUntested that working ones have too.
	maxFailedTests = 2
	maxUntested    = 6
)

// dialInfo describes the opening of a connection.
type dialInfo struct {
	at        mail.Time
	recent    int  // other dials in the second before it
	isFurther bool // the route had another connection
	isSilent  bool // it counts as refused, but stays open so that it can end with QUIT
	isDoubted bool // a job that failed on it is sent again on another
}

// dialLog is what the attempt's dials have shown.
type dialLog struct {
	times     []mail.Time // in the last second
	perSecond int         // the server's limit on new connections, or 0
	notBefore mail.Time   // of the next dial, or 0

	grewAt  mail.Time // the last further dial
	grewTo  int       // the connections that it made
	peak    int       // the most that were open since
	refusal *refusal  // one that the next delivery confirms, or nil
}

// refusal is a sign that the server allows only some number of connections.
type refusal struct {
	allowed int
	isClear bool // the server has said so, as opposed to looking like an outage
}

// allows reports whether a dial may begin.
func (l *dialLog) allows(now mail.Time) bool {
	if now < l.notBefore {
		return false
	}
	l.notBefore = 0
	l.times = slices.DeleteFunc(l.times, func(t mail.Time) bool { return now.Sub(t) >= time.Second })
	if l.perSecond > 0 && len(l.times) >= l.perSecond {
		l.notBefore = l.times[0].Add(time.Second)
	}
	return l.notBefore == 0
}

// add records a dial, and returns the number of others in the last second.
func (l *dialLog) add(now mail.Time) int {
	l.times = append(l.times, now)
	return len(l.times) - 1
}

func (e DialFailed) apply(a *Attempt) {
	p, l := &a.pool, &a.pool.dials
	c := p.find(e.Conn)
	p.remove(c)
	switch {
	case c.state == closing, c.dial.isSilent, a.phase == ending:
	case e.HasNoSlot:
		l.times = l.times[:max(len(l.times)-1, 0)]
		l.notBefore = a.now.Add(slotRetry)
	case e.WasReached && a.mayExceedRate(c):
		// That is neither an outage nor a limit on connections. If it is the latter, the next dial shows that.
		l.perSecond = min(c.dial.recent, cmp.Or(l.perSecond, c.dial.recent))
		l.notBefore = a.now.Add(time.Second)
	case c.dial.isFurther:
		a.recordRefusal(e.WasReached)
	case !a.failBack():
		a.phase = givingUp
		a.do(GiveUp{})
	}
}

// mayExceedRate reports whether a working server may have refused c because of the dials just before it.
func (a *Attempt) mayExceedRate(c *conn) bool {
	return a.pool.hasAccepted && c.dial.recent > 0 && a.pool.dials.refusal == nil && len(a.failover.exclude) == 0
}

func (e Unusable) apply(a *Attempt) {
	a.recordUnusable(e)
	a.fail(e.RepliesToAll)
}

// fail ends the use of servers. The rest of the mail stays queued unchanged, unless a local connection has results for it.
func (a *Attempt) fail(repliesToAll bool) {
	a.interrupt()
	if repliesToAll || a.DefersUnsent {
		a.phase, a.IsInterrupted = failed, false
		a.pool.dials = dialLog{}
		a.expectsMail = a.expectsMail && repliesToAll // after a failure, new mail deserves a new attempt
		a.sendFirst(a.failover.held...)
		a.failover = failover{}
	}
}

// recordRefusal records that a further connection could not be used while another was open.
func (a *Attempt) recordRefusal(isClear bool) {
	p := &a.pool
	if p.count((*conn).takesJobs) > 0 && len(a.failover.exclude) == 0 {
		p.dials.refusal = &refusal{p.countWanted(), isClear}
		p.dials.perSecond = 0
	}
}

// countWanted returns the number of connections that the server has not refused so far.
func (p *pool) countWanted() int {
	return p.count(func(c *conn) bool { return !c.dial.isSilent && !c.dial.isDoubted })
}

// confirmRefusal lowers the limit after a delivery, which shows that a refusal was no outage.
func (a *Attempt) confirmRefusal() {
	if r := a.pool.dials.refusal; r != nil {
		a.pool.size.refuse(r.allowed, r.isClear, a.now)
		a.pool.dials.refusal = nil
	}
}

// checkDials finds the further connections that the server leaves waiting.
func (a *Attempt) checkDials() {
	for _, c := range a.pool.conns {
		if c.state == dialing && a.now.Sub(c.dial.at) >= dialTimeout+3*a.pool.setup {
			a.recordSilence(c)
		}
	}
}

func (a *Attempt) recordSilence(c *conn) {
	p := &a.pool
	if c.dial.isSilent || !c.isUntested() {
		return
	}
	c.dial.isSilent = true
	switch {
	case a.countLongTransfers() > 0: // that may fill the line
		p.isFrozen = true
	case p.hasAccepted && p.deliveredAt.Sub(c.dial.at) > 3*p.setup+minSilence:
		p.size.refuse(p.dials.peak, true, a.now)
	default:
		p.hasAccepted = false
	}
}

// abandonDial closes a connection that is still being opened.
func (a *Attempt) abandonDial(c *conn) {
	if c.dial.isFurther {
		a.recordSilence(c)
	}
	a.close(c)
}

// testTimeout returns Send.Timeout. A silent untested connection must not hold its message for long.
func (a *Attempt) testTimeout(c *conn) time.Duration {
	if !c.isUntested() {
		return 0
	}
	return 2*(dialTimeout+3*a.pool.setup) + 3*a.pool.took
}

func (c *conn) hasFailedTest() bool {
	hasHadChances := c.testsFailed >= maxFailedTests || c.answered >= maxUntested
	return c.isUntested() && hasHadChances
}

// isTestOf reports whether a failure of j casts doubt on c. It does not if j has failed on another connection.
func (j *Job) isTestOf(c *conn) bool { return c.isUntested() && j.doubtedAt == 0 && !j.isResent }

// doubt records that j was refused on an untested connection, and is sent again on another. Its acceptance there shows
// that the server refuses further connections, unless the others were lost too.
func (a *Attempt) doubt(j *Job, c *conn) {
	c.dial.isDoubted = true
	j.doubtedAt = a.now
	j.isPinned = j.isPinned || j.transfers > 0 // no record counts that transfer
	if a.pool.count(func(o *conn) bool { return o != c && o.state == open }) > 0 {
		j.allowed = a.pool.countWanted()
	}
}

// recordDelivery records that the server has accepted j.
func (a *Attempt) recordDelivery(j *Job) {
	p := &a.pool
	p.hasAccepted, p.deliveredAt = true, a.now
	if j.allowed > 0 && j.doubtedAt > p.lostAt {
		allowed := j.allowed
		if p.size.isRefused { // several were refused at once
			allowed = min(allowed, p.size.refusal.RefusedAbove)
		}
		p.dials.refusal = &refusal{allowed, true}
	}
	a.confirmRefusal()
}
