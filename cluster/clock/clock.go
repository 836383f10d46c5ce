// Package clock tells the time by which a node decides: it never goes back, and follows the
// wall clock only where that can be believed.
package clock

import (
	"log/slog"
	"sync"
	"time"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"

	"github.com/prometheus/client_golang/prometheus"
)

// How the node's time follows the wall clock; see doc/design/queue.md.
const (
	jumpThreshold      = time.Minute      // more at once is a leap
	jumpConfirmDelay   = 10 * time.Minute // so long a leap must last until it is believed
	slewDivisor        = 64               // of each 64 s ahead of the wall clock one is waited out
	aheadWarnThreshold = time.Minute      // more is told to the operator
	warnInterval       = time.Hour        // so often
)

// Clock tells the time by which this node decides and acts: that of the wall
// clock, or of a majority's, where it can be believed, never less than the machine's,
// and running on with the monotonic clock where the wall clock was set back.
//
// Rows carry machine time, which never goes back. While the wall clock alone was
// asked for "now", a clock that had been wrong for a minute and was put right
// left every time in the rows in the future: timers stood still until the wall
// clock came there, claims were over when they were made, and a sweep followed
// the other.
type Clock struct {
	wall    func() time.Time
	log     *slog.Logger
	metrics Metrics

	mu               sync.Mutex // guards what follows; nothing is waited for
	current          time.Time  // what the clock said last, without a monotonic reading
	updatedAt        time.Time  // when that was
	jumpSince        time.Time  // since when the wall clock is a leap ahead of run; zero: it is not
	lastAheadWarning time.Time  // when the operator was last told that run is ahead

	quorumTime      time.Time     // what a majority's wall clocks said; zero: they were not asked
	quorumSampledAt time.Time     // when that was
	skew            time.Duration // how far the wall clock was ahead of that
	lastSkewWarning time.Time     // when the operator was last told that it is another
}

// Metrics are those of one clock.
type Metrics struct {
	ahead prometheus.Gauge
	jumps prometheus.Counter
	skew  prometheus.Gauge
}

// NewMetrics declares them.
func NewMetrics(r *metric.Registry) Metrics {
	return Metrics{
		ahead: r.Gauge("clock_ahead_seconds", "Seconds by which cluster time is ahead of this node's wall clock. Above 60, a clock is or was wrong; "+
			"below -60, the wall clock has jumped forward and is not trusted yet."),
		jumps: r.Counter("clock_leaps_total", "Forward jumps of more than a minute in the wall clock or in the time of a Raft log entry."),
		skew: r.Gauge("clock_off_seconds", "Seconds by which this node's wall clock is ahead of the majority of nodes. "+
			"The clock is ignored if the difference exceeds 60 in either direction."),
	}
}

// New begins at the machine's time or the wall clock's, whichever is later:
// how long the node was down nobody knows better.
func New(wall func() time.Time, machineTime mail.Time, log *slog.Logger, m Metrics) *Clock {
	c := &Clock{wall: wall, log: log, metrics: m, updatedAt: time.Now()}
	c.current = c.wall().Round(0)
	if t := machineTime.Std(); t.After(c.current) {
		c.current = t
	}
	return c
}

// trustedWall is what the wall clock shows, or should: where a majority of the nodes has
// another time, it is theirs.
func (c *Clock) trustedWall(mono time.Time) time.Time {
	local := c.wall().Round(0)
	if c.quorumTime.IsZero() {
		return local
	}
	if quorum := c.quorumTime.Add(mono.Sub(c.quorumSampledAt)); local.Sub(quorum).Abs() > jumpThreshold {
		return quorum
	}
	return local
}

// SetQuorumOffset hears how far a majority's clocks are ahead of this node's wall clock. The first
// time it may set the clock back, though not before the machine's time: the node has
// decided nothing by it yet.
func (c *Clock) SetQuorumOffset(ahead time.Duration, machineTime mail.Time) {
	c.mu.Lock()
	first := c.quorumTime.IsZero()
	mono := time.Now()
	c.quorumTime, c.quorumSampledAt, c.skew = c.wall().Round(0).Add(ahead), mono, -ahead
	if first {
		c.current, c.updatedAt, c.jumpSince = c.trustedWall(mono), mono, time.Time{}
		if t := machineTime.Std(); t.After(c.current) {
			c.current = t
		}
	}
	warn := ahead.Abs() > jumpThreshold && (c.lastSkewWarning.IsZero() || mono.Sub(c.lastSkewWarning) >= warnInterval)
	if warn {
		c.lastSkewWarning = mono
	}
	c.mu.Unlock()
	c.metrics.skew.Set(-ahead.Seconds())
	if warn {
		c.log.Warn("this node's wall clock differs from the majority of nodes; using their time; correct the clock and check NTP", "ahead", -ahead)
	}
}

// Skew is how far the wall clock was ahead of a majority's.
func (c *Clock) Skew() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.skew
}

// Now never goes back, but for the first Agree.
func (c *Clock) Now() mail.Time {
	c.mu.Lock()
	mono := time.Now()
	wall := c.trustedWall(mono)
	elapsed := mono.Sub(c.updatedAt)
	c.updatedAt = mono
	c.current = c.current.Add(elapsed)
	ahead := c.current.Sub(wall)
	var warn func()
	switch {
	case ahead >= 0:
		c.jumpSince = time.Time{}
		c.current = c.current.Add(-min(ahead, elapsed/slewDivisor))
		if ahead > aheadWarnThreshold && (c.lastAheadWarning.IsZero() || mono.Sub(c.lastAheadWarning) >= warnInterval) {
			c.lastAheadWarning = mono
			warn = func() { c.warnAhead(ahead) }
		}
	case -ahead <= jumpThreshold:
		c.jumpSince = time.Time{}
		c.current = wall
	case c.jumpSince.IsZero():
		c.jumpSince = mono
		warn = func() { c.warnJump(-ahead, "the wall clock jumped forward; ignoring the jump unless it persists") }
	case mono.Sub(c.jumpSince) >= jumpConfirmDelay:
		c.jumpSince = time.Time{}
		c.current = wall
		warn = func() { c.warnJump(-ahead, "the wall clock jump has persisted; using the new time") }
	}
	now := mail.At(c.current)
	c.mu.Unlock()
	c.metrics.ahead.Set(ahead.Seconds())
	if warn != nil {
		warn()
	}
	return now
}

// AdvanceTo hears the machine's time after an entry. Where another node's clock, or
// the log, is ahead, this clock takes that over: rows say so.
func (c *Clock) AdvanceTo(machineTime mail.Time) {
	before := c.Now()
	if machineTime <= before {
		return
	}
	c.mu.Lock()
	if t := machineTime.Std(); t.After(c.current) {
		c.current, c.jumpSince = t, time.Time{}
	}
	c.mu.Unlock()
	if jump := machineTime.Sub(before); jump > jumpThreshold {
		c.warnJump(jump, "a Raft log entry has a timestamp far ahead of this node's clock")
	}
}

func (c *Clock) warnJump(delta time.Duration, msg string) {
	c.metrics.jumps.Inc()
	c.log.Warn(msg, "by", delta)
}

func (c *Clock) warnAhead(delta time.Duration) {
	c.log.Warn("cluster time is ahead of the wall clock, probably after a clock error; displayed timestamps are ahead too, but durations are correct", "by", delta)
}
