package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	// RefusalMemory is how long a route stays below a number of connections that its server has refused.
	RefusalMemory = 12 * time.Hour

	// A round measures the throughput of one number of connections. It needs roundMessages for each, and minRoundTime.
	roundMessages = 4
	minRoundTime  = 500 * time.Millisecond

	minGain      = 1.15             // the least ratio of two rates that counts as an increase
	maxLoss      = 0.7              // the ratio below which it counts as a decrease, although a round omits unfinished transfers
	linearShare  = 0.7              // of the ideal gain, which ends a trial early
	maxIdleTrial = 32               // rounds between two trials
	downInterval = 10 * time.Second // between two trials of fewer connections
)

// throughput is the mail that was delivered in some time.
type throughput struct {
	messages int
	bytes    int64
	elapsed  time.Duration
}

func (t *throughput) add(size int64, elapsed time.Duration) {
	t.messages++
	t.bytes += size
	t.elapsed += elapsed
}

// gainOver returns the ratios of t's rates to those of base.
func (t throughput) gainOver(base throughput) (messages, bytes float64) {
	speed := float64(max(base.elapsed, 1)) / float64(max(t.elapsed, 1))
	return speed * float64(t.messages) / float64(base.messages), speed * float64(t.bytes) / float64(max(base.bytes, 1))
}

// exceeds reports whether t shows that a bottleneck did not limit base. Whatever the sizes of the messages, a full line
// keeps the rate of bytes constant, and a busy server that of messages.
func (t throughput) exceeds(base throughput) bool {
	messages, bytes := t.gainOver(base)
	if messages >= minGain {
		return bytes >= minGain || bytes < maxLoss
	}
	return bytes >= minGain && messages < maxLoss
}

// concurrency finds the number of connections for a route. A trial changes the number for one round. More connections
// stay if they raise the throughput, and fewer if they do not lower it. A concurrency does no I/O or locking.
type concurrency struct {
	ceiling int // the configured limit
	proven  int // the number that has worked best
	limit   int // the number to use now; it differs from proven during a trial

	refusedAbove int       // the most that the server allows, or 0 if it has refused none
	refusedAt    mail.Time // when it did so

	base, round  throughput // with proven, and with limit
	lastDelivery time.Time  // zero if the connections have lacked work since
	idleRounds   int        // until the next trial
	backoff      int        // idleRounds after the next trial that fails
	sinceDown    time.Duration
}

// newConcurrency continues from what earlier attempts have stored.
func newConcurrency(ceiling int, stored spool.Concurrency, now mail.Time) concurrency {
	c := concurrency{ceiling: ceiling, backoff: 1}
	if now < stored.RefusedAt.Add(RefusalMemory) {
		c.refusedAbove, c.refusedAt = stored.RefusedAbove, stored.RefusedAt
	}
	c.settle(min(max(stored.Connections, 1), c.most()))
	return c
}

// stored returns what the next attempt needs.
func (c *concurrency) stored() spool.Concurrency {
	s := spool.Concurrency{RefusedAbove: c.refusedAbove, RefusedAt: c.refusedAt}
	if c.proven > 1 {
		s.Connections = c.proven
	}
	return s
}

// most returns the number of connections that must not be exceeded.
func (c *concurrency) most() int {
	if c.refusedAbove > 0 {
		return min(c.ceiling, c.refusedAbove)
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
func (c *concurrency) refuse(n int, now mail.Time) {
	c.refusedAbove, c.refusedAt = n, now
	c.settle(min(n, c.limit))
}

func (c *concurrency) postponeTrial() {
	c.idleRounds = c.backoff
	c.backoff = min(2*c.backoff, maxIdleTrial)
}

// delivery is a message that the server has accepted.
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
	}
	c.lastDelivery = time.Time{}
	if d.isSaturated {
		c.lastDelivery = d.at
	}
	switch {
	case !isMeasured:
	case d.connections == c.limit:
		c.round.add(d.size, elapsed)
		c.judgeRound()
	case d.connections == c.proven: // the trial has not begun
		c.base.add(d.size, elapsed)
		c.round = throughput{}
	default:
		c.round = throughput{}
	}
}

func (c *concurrency) judgeRound() {
	isComplete := c.round.messages >= roundMessages*c.limit && c.round.elapsed >= minRoundTime
	isFirst := c.limit == 1 && c.proven == 1 && c.backoff == 1 // one message is enough to begin with
	switch {
	case c.limit > c.proven && c.scalesLinearly():
		c.adoptTrial()
		c.limit = min(3*c.proven, c.most())
	case !isComplete && !isFirst:
	case c.limit > c.proven && c.round.exceeds(c.base), c.limit < c.proven && !c.base.exceeds(c.round):
		c.adoptTrial()
	case c.limit != c.proven:
		c.settle(c.proven)
		c.postponeTrial()
	default:
		c.base, c.round = c.round, throughput{}
		c.beginTrial()
	}
}

// scalesLinearly reports whether the connections of a trial hardly slow each other down, which a few messages can show.
func (c *concurrency) scalesLinearly() bool {
	messages, bytes := c.round.gainOver(c.base)
	ideal := float64(c.limit) / float64(c.proven)
	return c.round.messages >= c.limit && messages >= max(minGain, 1+linearShare*(ideal-1)) && bytes >= minGain*minGain
}

func (c *concurrency) adoptTrial() {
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
		c.limit = min(2*c.proven, c.most())
	}
}
