// Package clock provides the cluster time. A [Clock] never goes backwards, and follows the wall clock only while
// that is plausible.
package clock

import (
	"log/slog"
	"sync"
	"time"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"

	"github.com/prometheus/client_golang/prometheus"
)

// Parameters for following the wall clock; see doc/design/queue.md.
const (
	jumpThreshold      = time.Minute      // a larger step counts as a jump
	jumpConfirmDelay   = 10 * time.Minute // how long a forward jump must persist to be accepted
	slewDivisor        = 64               // while ahead of the wall clock, the Clock loses 1 s in every 64
	aheadWarnThreshold = time.Minute      // a larger lead is logged
	warnInterval       = time.Hour        // between repeated warnings
)

// Clock provides the time on which a node bases its decisions. It follows the wall clock, or the clocks of a quorum
// if they disagree with it. It is never earlier than the state machine's time, and keeps advancing with the
// monotonic clock if the wall clock is set back.
//
// Records carry the state machine's time, which never goes backwards. With only the wall clock, a brief forward
// error would leave all stored times in the future after its correction. Timers would stall until the wall clock
// caught up, new claims would already be expired, and sweeps would run back to back.
type Clock struct {
	wall    func() time.Time
	log     *slog.Logger
	metrics Metrics

	mu               sync.Mutex // guards the fields below; never held during blocking operations
	current          time.Time  // the latest cluster time, without a monotonic reading
	updatedAt        time.Time  // when current was computed
	jumpSince        time.Time  // when an unconfirmed forward jump was first seen; zero if there is none
	lastAheadWarning time.Time  // last warning that current is ahead of the wall clock

	quorumTime      time.Time     // wall time according to a quorum; zero before the first sample
	quorumSampledAt time.Time     // when quorumTime was sampled
	skew            time.Duration // how far the wall clock was ahead of quorumTime
	lastSkewWarning time.Time     // last warning about skew
}

// Metrics holds the metrics of a Clock.
type Metrics struct {
	ahead prometheus.Gauge
	jumps prometheus.Counter
	skew  prometheus.Gauge
}

// NewMetrics registers the clock metrics.
func NewMetrics(r *metric.Registry) Metrics {
	return Metrics{
		ahead: r.Gauge("clock_ahead_seconds", "Seconds by which cluster time is ahead of this node's wall clock. Above 60, a clock is or was wrong; "+
			"below -60, the wall clock has jumped forward and is not trusted yet."),
		jumps: r.Counter("clock_jumps_total", "Forward jumps of more than a minute in the wall clock or in the time of a Raft log entry."),
		skew: r.Gauge("clock_offset_seconds", "Seconds by which this node's wall clock is ahead of the majority of nodes. "+
			"The clock is ignored if the difference exceeds 60 in either direction."),
	}
}

// New returns a Clock that starts at the later of the state machine's time and the wall clock. The wall clock is
// trusted here because nothing else shows how long the node was down.
func New(wall func() time.Time, machineTime mail.Time, log *slog.Logger, m Metrics) *Clock {
	c := &Clock{wall: wall, log: log, metrics: m, updatedAt: time.Now()}
	c.current = c.wall().Round(0)
	if t := machineTime.Std(); t.After(c.current) {
		c.current = t
	}
	return c
}

// trustedWall returns the local wall time, or the quorum's time if the two differ by more than jumpThreshold.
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

// SetQuorumOffset records how far the clocks of a quorum are ahead of the local wall clock. The first call may set
// the Clock back, but not before machineTime. That is safe because the node has not yet based any decision on it.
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

// Skew returns how far the wall clock was ahead of the quorum's time at the last sample.
func (c *Clock) Skew() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.skew
}

// Now returns the cluster time. It never goes backwards, except at the first SetQuorumOffset.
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

// AdvanceTo moves the Clock forward to the state machine's time after an entry was applied. A later time from
// another node or from the log must be adopted, because the records already contain it.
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
