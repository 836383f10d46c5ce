package session

import (
	"math"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	// RefusalMemory is how long a route stays below a number of connections that its server has refused.
	RefusalMemory = 12 * time.Hour
	// unclearMemory replaces it if a brief outage may explain the refusal, unless that has happened within repeatPeriod.
	unclearMemory = 5 * time.Minute
	repeatPeriod  = 3 * 24 * time.Hour

	// A round measures the throughput of one number of connections. It needs roundMessages for each, and minRoundTime.
	roundMessages = 4
	minRoundTime  = 500 * time.Millisecond

	linearShare  = 0.7              // of the ideal gain, which ends a trial early
	lineMargin   = 1.3              // by which the connections may exceed the estimated capacity of the line
	maxIdleTrial = 64               // rounds between two trials
	downInterval = 30 * time.Second // between two trials of fewer connections
)

// concurrency finds the number of connections for a route. A trial changes the number for one round. More connections
// stay if they raise the throughput, and fewer if they do not lower it. A concurrency does no I/O or locking.
type concurrency struct {
	ceiling int // the configured limit
	proven  int // the number that has worked best
	limit   int // the number to use now; it differs from proven during a trial

	refusedAbove int               // the most that the server allows, or 0 if no refusal applies
	refusal      spool.Concurrency // the last one, even if it has expired; Connections is unused
	headroom     int               // connections that the server's limit must leave to callouts

	base, round  throughput // with proven, and with limit
	undisturbed  throughput // see gain
	lastDelivery time.Time  // zero if the connections have lacked work since
	idleRounds   int        // until the next trial
	backoff      int        // idleRounds after the next trial that fails
	sinceDown    time.Duration
}

// newConcurrency continues from what earlier attempts have stored.
func newConcurrency(ceiling, headroom int, stored spool.Concurrency, now mail.Time) concurrency {
	c := concurrency{ceiling: ceiling, headroom: headroom, backoff: 1}
	if now < stored.RefusedUntil.Add(repeatPeriod) {
		c.refusal = stored
	}
	if now < stored.RefusedUntil {
		c.refusedAbove = stored.RefusedAbove
	}
	c.settle(min(max(stored.Connections, 1), c.most()))
	return c
}

// stored returns what the next attempt needs.
func (c *concurrency) stored() spool.Concurrency {
	s := spool.Concurrency{RefusedAbove: c.refusal.RefusedAbove, RefusedUntil: c.refusal.RefusedUntil}
	if c.proven > 1 {
		s.Connections = c.proven
	}
	return s
}

// most returns the number of connections that must not be exceeded.
func (c *concurrency) most() int {
	if c.refusedAbove > 0 {
		return min(c.ceiling, max(c.refusedAbove-c.headroom, 1))
	}
	return c.ceiling
}

// settle ends any trial with n connections, whose throughput is unknown.
func (c *concurrency) settle(n int) {
	c.proven, c.limit = n, n
	c.base, c.round = throughput{}, throughput{}
}

// lower reduces the number of connections to at most n after a failure. Later trials may raise it again.
func (c *concurrency) lower(n int) {
	c.settle(min(max(n, 1), c.limit))
	c.postponeTrial()
}

// refuse records that the server allows only n connections.
func (c *concurrency) refuse(n int, isClear bool, now mail.Time) {
	isRepeated := c.refusal.RefusedUntil != 0 && c.refusedAbove == 0
	memory := unclearMemory
	if isClear || isRepeated {
		memory = RefusalMemory
	}
	c.refusedAbove = n
	c.refusal = spool.Concurrency{RefusedAbove: n, RefusedUntil: max(c.refusal.RefusedUntil, now.Add(memory))}
	c.settle(min(c.most(), c.limit))
}

func (c *concurrency) postponeTrial() {
	c.idleRounds = c.backoff
	c.backoff = min(4*c.backoff, maxIdleTrial)
}

// delivery is a message that the server has received and answered.
type delivery struct {
	at          time.Time
	size        int64
	took        time.Duration // see pacing.record
	connections int           // that were open
	isSaturated bool          // more mail was waiting, or every connection had some
}

// record measures a delivery, and may change the limit.
func (c *concurrency) record(d delivery) {
	elapsed, isMeasured := d.at.Sub(c.lastDelivery), !c.lastDelivery.IsZero()
	if d.connections == 1 {
		elapsed, isMeasured = d.took, true
		c.undisturbed.add(throughputOf(d, elapsed))
	}
	c.lastDelivery = time.Time{}
	if d.isSaturated {
		c.lastDelivery = d.at
	}
	switch {
	case !isMeasured:
	case d.connections == c.limit:
		c.round.add(throughputOf(d, elapsed))
		c.judgeRound()
	case d.connections == c.proven: // the trial has not begun
		c.base.add(throughputOf(d, elapsed))
		c.round = throughput{}
	default:
		c.round = throughput{}
	}
}

func (c *concurrency) judgeRound() {
	isComplete := c.round.messages >= roundMessages*c.limit && c.round.elapsed >= minRoundTime
	isFirst := c.limit == 1 && c.backoff == 1 // one message is enough to begin with
	switch {
	case c.limit > c.proven:
		c.judgeMore(isComplete)
	case c.limit < c.proven && isComplete:
		c.endTrial(gain(&c.base, &c.round, &c.undisturbed) < minGain)
	case c.limit == c.proven && (isComplete || isFirst):
		c.base, c.round = c.round, throughput{}
		c.beginTrial()
	}
}

// judgeMore judges a trial of more connections. A few messages suffice if they hardly slow each other down.
func (c *concurrency) judgeMore(isComplete bool) {
	g := gain(&c.round, &c.base, &c.undisturbed)
	idealRise := float64(c.limit)/float64(c.proven) - 1
	isLinear := g >= max(minGain, 1+linearShare*idealRise) && c.round.isAsFastAs(&c.base)
	fillsLine := c.proven > 1 && c.limit == c.enoughForLine() // the last few add too little to measure
	switch {
	case c.round.messages >= c.limit && isLinear:
		c.undisturbed.add(c.round)
		c.endTrial(true)
		c.limit = c.nextLimit(4)
	case !isComplete:
	case g >= minGain:
		c.endTrial(true)
		if c.proven < c.enoughForLine() {
			c.limit = c.nextLimit(2)
		}
	default:
		c.endTrial(fillsLine)
	}
}

// enoughForLine estimates how many connections fill the line, from the share of their time that depends on size.
func (c *concurrency) enoughForLine() int {
	u := &c.undisturbed
	cost, _ := u.cost()
	transfer := cost.perByte * u.size
	isRefuted := c.base.lineUse(cost) > lineMargin // it is the server that takes time per byte
	if isRefuted || transfer*float64(c.ceiling) <= u.took*lineMargin {
		return math.MaxInt
	}
	return int(math.Ceil(u.took * lineMargin / transfer))
}

// nextLimit returns the limit for a trial that multiplies the connections by a factor, or by less near a full line.
func (c *concurrency) nextLimit(factor int) int {
	n := min(factor*c.proven, c.most())
	return min(n, max(c.enoughForLine(), c.proven+(c.proven+1)/2))
}

// endTrial adopts the number of connections of the trial, or returns to the proven one.
func (c *concurrency) endTrial(isAdopted bool) {
	if !isAdopted {
		c.settle(c.proven)
		c.postponeTrial()
		return
	}
	c.proven = c.limit
	c.base, c.round = c.round, throughput{}
}

// beginTrial changes the limit after a round with the proven number, if a trial is due.
func (c *concurrency) beginTrial() {
	c.sinceDown += c.base.elapsed
	switch {
	case c.idleRounds > 0:
		c.idleRounds--
	case c.proven > 1 && c.sinceDown >= downInterval:
		c.sinceDown = 0
		c.limit = c.proven * 2 / 3
	default:
		c.limit = c.nextLimit(2)
	}
}
