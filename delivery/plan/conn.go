package plan

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
)

// This file decides what each connection sends.

const (
	initialCredit = 8 // see conn.credit; enough to fill a slow line
	creditStep    = 4 // for each answered message

	// pipelineSlack is how much work a connection holds beyond that of its round trip. It lets a fast server's messages share
	// packets.
	pipelineSlack = 5 * time.Millisecond
	// assumedTime stands for the time per message until that is measured.
	assumedTime = 40 * time.Millisecond
	// slowServer is the time per message from which a second one in flight saves nothing worth a duplicate.
	slowServer = 100 * time.Millisecond

	maxAtHand = 6 // see conn.depth

	// idleTimeout is how long a connection stays open without mail while the route has another.
	idleTimeout = time.Second
	quitWait    = 2 * time.Second // see Close
)

type connState uint8

const (
	dialing connState = iota
	open
	closing
)

// conn is the attempt's view of a connection.
type conn struct {
	Server
	id     ConnID
	state  connState
	policy Policy
	dial   dialInfo

	jobs    []*Job // in flight, oldest first
	probe   *sentProbe
	writing *Job          // the large message that the driver is writing, or nil
	took    time.Duration // per message, on average; 0 before the first
	idleAt  mail.Time     // when it last had no jobs

	// credit is how many messages may be in flight. It is 0 while a customer's server defers mail, which then gets one
	// envelope at a time, because many servers slow down after a few errors.
	credit int

	started     int
	answered    int // messages
	delivered   int // those with a delivered recipient
	completed   int // those with a delivered or rejected recipient
	failures    int // its share of pool.failures
	testsFailed int // refusals while it is untested that no working connection has had

	refusedData  bool // the server has refused a message after receiving it
	hasOtherMail bool // it has carried a job without mayBounce
	isSpent      bool // it has reached a limit, so the remaining mail needs a new connection
	isRetiring   bool // the route has too many connections
}

// isUntested reports whether c is a further connection that has delivered nothing. The server may refuse it at any stage and
// in any words, which counts against neither the route nor a message.
func (c *conn) isUntested() bool { return c.dial.isFurther && c.delivered == 0 }

func (c *conn) isDialing() bool { return c.state == dialing }

func (c *conn) isOpen() bool { return c.state == open }

func (c *conn) takesJobs() bool { return c.state == open && !c.isSpent && !c.isRetiring }

// depth returns how many messages c needs in flight to stay busy, and to have some further time of work. Each one beyond that
// would only be one more duplicate if the line drops.
func (c *conn) depth(slack time.Duration) int {
	atHand := 0 // jobs that wait in the driver, so that it need not wait for the plan
	if c.took > 0 && c.took < slowServer {
		atHand = maxAtHand
	}
	switch {
	case !c.Overlaps:
		return 1 + atHand
	case !c.Streams:
		return 2 + atHand
	case c.took == 0:
		return 2 + int(c.RoundTrip/assumedTime)
	}
	return 2 + int((c.RoundTrip*3/2+slack)/c.took)
}

// hasRoom reports whether c can take another job now.
func (a *Attempt) hasRoom(c *conn) bool {
	if !c.takesJobs() || c.probe != nil || c.writing != nil {
		return false
	}
	if len(c.jobs) == 0 {
		return true
	}
	limit := min(c.credit, c.depth(pipelineSlack), a.WindowMessages)
	// Mail past the limit that the last connection has met would waste bandwidth and count as errors.
	if left := a.pool.messageLimit - c.answered; a.pool.messageLimit > 0 && left >= 0 {
		limit = min(limit, left+1)
	}
	return len(c.jobs) < limit && sizeOf(c.jobs) < a.WindowBytes && !a.isDoubtful(c)
}

// isDoubtful reports whether c may lead to the wrong host, or be refused. It then gets one message at a time, and the data
// only after the envelope.
func (a *Attempt) isDoubtful(c *conn) bool {
	isUnproven := a.Policy.Trust == BouncesByRule && a.health.acceptingServer != c.Name && !a.isProven()
	return isUnproven || c.isUntested()
}

// fill gives c as many jobs as it has room for.
func (a *Attempt) fill(c *conn) {
	a.retireIfSpare(c)
	if len(c.jobs) >= c.depth(0) { // it is refilled in batches
		return
	}
	for a.isSending() && a.hasRoom(c) && !a.sendProbe(c, false) {
		i := a.pick(c)
		if i < 0 {
			return
		}
		j := a.queue.ready[i]
		if a.failover.isDue && !j.isRest {
			return
		}
		isAtLimit := c.MaxMessages > 0 && c.started == c.MaxMessages
		if isAtLimit || a.needsNewConn(j, c) {
			c.isSpent = true
			return
		}
		a.queue.ready = slices.Delete(a.queue.ready, i, i+1)
		a.send(j, c)
		a.refill()
	}
}

// pick returns the index of the first ready job that c may send, or -1.
func (a *Attempt) pick(c *conn) int {
	var passed memo[envelope, bool]
	for i, j := range a.queue.ready {
		if j.needsLoad() && !c.SkipsData {
			if a.queue.order.isStoreLate {
				continue
			}
			return -1
		}
		if len(a.pool.conns) == 1 && a.pool.size.limit == 1 {
			return i
		}
		owner, isBlocked := a.pool.ownerOf(j, passed)
		switch {
		case isBlocked:
		case owner == c, owner == nil && a.suits(j, c):
			return i
		}
		a.markEnvelopes(j, &passed)
	}
	return -1
}

// suits reports whether j should go to c rather than wait for another connection.
func (a *Attempt) suits(j *Job, c *conn) bool {
	p := &a.pool
	others := p.count(func(o *conn) bool { return o != c && o.takesJobs() })
	isLastMail := len(a.queue.ready) <= others
	isSlow := p.size.limit > 1 && p.took >= max(20*c.RoundTrip, slowServer)
	prefersIdle := isLastMail || isSlow
	switch {
	case len(c.jobs) > 0 && prefersIdle:
		return false
	case others == 0:
	case j.needsTestedConn() && c.isUntested():
		return false
	case j.IsLarge() && !c.hasLarge(): // a connection beyond the limit is for small mail
		return p.count((*conn).hasLarge) < p.size.limit
	}
	return true
}

func (c *conn) hasLarge() bool { return slices.ContainsFunc(c.jobs, (*Job).IsLarge) }

// needsNewConn reports whether j is a retry that must not use c, because the earlier mail on c may count toward a limit per
// connection. The message would otherwise meet that limit at every retry.
func (a *Attempt) needsNewConn(j *Job, c *conn) bool {
	d := &j.To[0].Deferral
	switch {
	case !a.Policy.CanReconnect || c.IsLocal:
		return false
	case d.Rejection.Reason == rejection.Size && c.started > 0:
		return true
	case j.isResent && a.pool.messageLimit > 0 && c.started >= a.pool.messageLimit: // each try costs one of maxTransfers
		return true
	case j.mayBounce && c.hasOtherMail && len(a.pool.conns) == 1: // otherwise the new one would be untested
		return true
	}
	return c.refusedData && isCostly(j.Msg, d)
}

// send passes j to c, except for the recipients that need not be offered.
func (a *Attempt) send(j *Job, c *conn) {
	switch {
	case c.IsFallback:
		a.skipAtFallback(j)
	case len(j.pending) == 0 && j.doubtedAt == 0 && !c.IsLocal:
		a.shareAnswers(j, c)
	}
	if len(j.To) == 0 {
		return
	}
	if j.isResent || a.expectsRefusal(j) {
		c.credit = 0
	}
	p := &a.pool
	j.flight = flight{conn: c, sentAt: a.now, failures: p.failures, failuresElsewhere: p.failures - c.failures, cutOffs: p.cutOffs}
	c.jobs = append(c.jobs, j)
	c.started++
	c.hasOtherMail = c.hasOtherMail || !j.mayBounce
	if j.IsLarge() && !c.IsLocal {
		c.writing = j
	}
	a.own(j)
	a.do(Send{Conn: c.id, Job: j, AwaitsEnvelope: c.credit == 0 || a.isDoubtful(c), Timeout: a.testTimeout(c)})
}

// release takes j from its connection.
func (a *Attempt) release(j *Job) {
	c := j.conn
	c.jobs = slices.DeleteFunc(c.jobs, func(o *Job) bool { return o == j })
	if c.writing == j {
		c.writing = nil
	}
	c.idleAt = a.now
	a.disown(j)
	j.conn = nil
}

func (e Written) apply(*Attempt) {
	if c := e.Job.conn; c != nil && c.writing == e.Job {
		c.writing = nil
	}
}

func (e Dropped) apply(a *Attempt) {
	e.Job.conn.started--
	a.release(e.Job)
	a.recordPending(e.Job)
}

// probeOrClose sends the last probes on c, and closes it if it has no more use.
func (a *Attempt) probeOrClose(c *conn) {
	isDone := a.phase == ending || a.failover.isDue
	hasNoMail := isDone || a.isOutOfMail()
	isTest := func(j *Job) bool { return j.conn.isUntested() } // its refusal shows a limit only while the others are open
	switch {
	case c.state == closing, c.probe != nil:
	case c.state == dialing:
		if isDone {
			a.abandonDial(c)
		}
	case len(c.jobs) > 0:
		if a.phase == ending {
			a.close(c)
		}
	case !c.isSpent && hasNoMail && a.sendProbe(c, true):
	case isDone, c.isSpent, c.isRetiring:
		a.close(c)
	case a.now.Sub(c.idleAt) >= idleTimeout && a.pool.canSpare(c) && !a.pool.hasJob(isTest):
		a.close(c)
	}
}

func (a *Attempt) close(c *conn) {
	c.state = closing
	var wait time.Duration
	switch {
	case len(a.pool.conns) > 1 && a.phase != ending: // the others may fill the line
		wait = 5 * quitWait
	case a.phase != ending, a.expectsMail, !a.Policy.CanReconnect, len(a.pool.conns) > 1:
		wait = quitWait
	}
	a.do(Close{Conn: c.id, QuitWait: wait})
}
