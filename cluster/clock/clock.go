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
	leapSize  = time.Minute      // more at once is a leap
	leapDoubt = 10 * time.Minute // so long a leap must last until it is believed
	slowdown  = 64               // of each 64 s ahead of the wall clock one is waited out
	aheadSize = time.Minute      // more is told to the operator
	aheadTell = time.Hour        // so often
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

	mu    sync.Mutex // guards what follows; nothing is waited for
	run   time.Time  // what the clock said last, without a monotonic reading
	at    time.Time  // when that was
	doubt time.Time  // since when the wall clock is a leap ahead of run; zero: it is not
	told  time.Time  // when the operator was last told that run is ahead

	agreed   time.Time     // what a majority's wall clocks said; zero: they were not asked
	agreedAt time.Time     // when that was
	wrong    time.Duration // how far the wall clock was ahead of that
	toldOff  time.Time     // when the operator was last told that it is another
}

// Metrics are those of one clock.
type Metrics struct {
	ahead prometheus.Gauge
	leaps prometheus.Counter
	off   prometheus.Gauge
}

// NewMetrics declares them.
func NewMetrics(r *metric.Registry) Metrics {
	return Metrics{
		ahead: r.Gauge("clock_ahead_seconds", "Seconds by which cluster time is ahead of this node's wall clock. Above 60, a clock is or was wrong; "+
			"below -60, the wall clock has jumped forward and is not trusted yet."),
		leaps: r.Counter("clock_leaps_total", "Forward jumps of more than a minute in the wall clock or in the time of a Raft log entry."),
		off: r.Gauge("clock_off_seconds", "Seconds by which this node's wall clock is ahead of the majority of nodes. "+
			"The clock is ignored if the difference exceeds 60 in either direction."),
	}
}

// New begins at the machine's time or the wall clock's, whichever is later:
// how long the node was down nobody knows better.
func New(wall func() time.Time, machine mail.Time, log *slog.Logger, m Metrics) *Clock {
	c := &Clock{wall: wall, log: log, metrics: m, at: time.Now()}
	c.run = c.wall().Round(0)
	if t := machine.Std(); t.After(c.run) {
		c.run = t
	}
	return c
}

// believed is what the wall clock shows, or should: where a majority of the nodes has
// another time, it is theirs.
func (c *Clock) believed(mono time.Time) time.Time {
	own := c.wall().Round(0)
	if c.agreed.IsZero() {
		return own
	}
	if theirs := c.agreed.Add(mono.Sub(c.agreedAt)); own.Sub(theirs).Abs() > leapSize {
		return theirs
	}
	return own
}

// Agree hears how far a majority's clocks are ahead of this node's wall clock. The first
// time it may set the clock back, though not before the machine's time: the node has
// decided nothing by it yet.
func (c *Clock) Agree(ahead time.Duration, machine mail.Time) {
	c.mu.Lock()
	first := c.agreed.IsZero()
	mono := time.Now()
	c.agreed, c.agreedAt, c.wrong = c.wall().Round(0).Add(ahead), mono, -ahead
	if first {
		c.run, c.at, c.doubt = c.believed(mono), mono, time.Time{}
		if t := machine.Std(); t.After(c.run) {
			c.run = t
		}
	}
	tell := ahead.Abs() > leapSize && (c.toldOff.IsZero() || mono.Sub(c.toldOff) >= aheadTell)
	if tell {
		c.toldOff = mono
	}
	c.mu.Unlock()
	c.metrics.off.Set(-ahead.Seconds())
	if tell {
		c.log.Warn("this node's wall clock differs from the majority of nodes; using their time; correct the clock and check NTP", "ahead", -ahead)
	}
}

// Off is how far the wall clock was ahead of a majority's.
func (c *Clock) Off() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.wrong
}

// Now never goes back, but for the first Agree.
func (c *Clock) Now() mail.Time {
	c.mu.Lock()
	mono := time.Now()
	wall := c.believed(mono)
	spent := mono.Sub(c.at)
	c.at = mono
	c.run = c.run.Add(spent)
	ahead := c.run.Sub(wall)
	var tell func()
	switch {
	case ahead >= 0:
		c.doubt = time.Time{}
		c.run = c.run.Add(-min(ahead, spent/slowdown))
		if ahead > aheadSize && (c.told.IsZero() || mono.Sub(c.told) >= aheadTell) {
			c.told = mono
			tell = func() { c.tellAhead(ahead) }
		}
	case -ahead <= leapSize:
		c.doubt = time.Time{}
		c.run = wall
	case c.doubt.IsZero():
		c.doubt = mono
		tell = func() { c.tellLeap(-ahead, "the wall clock jumped forward; ignoring the jump unless it persists") }
	case mono.Sub(c.doubt) >= leapDoubt:
		c.doubt = time.Time{}
		c.run = wall
		tell = func() { c.tellLeap(-ahead, "the wall clock jump has persisted; using the new time") }
	}
	now := mail.At(c.run)
	c.mu.Unlock()
	c.metrics.ahead.Set(ahead.Seconds())
	if tell != nil {
		tell()
	}
	return now
}

// Applied hears the machine's time after an entry. Where another node's clock, or
// the log, is ahead, this clock takes that over: rows say so.
func (c *Clock) Applied(machine mail.Time) {
	before := c.Now()
	if machine <= before {
		return
	}
	c.mu.Lock()
	if t := machine.Std(); t.After(c.run) {
		c.run, c.doubt = t, time.Time{}
	}
	c.mu.Unlock()
	if leap := machine.Sub(before); leap > leapSize {
		c.tellLeap(leap, "a Raft log entry has a timestamp far ahead of this node's clock")
	}
}

func (c *Clock) tellLeap(by time.Duration, what string) {
	c.metrics.leaps.Inc()
	c.log.Warn(what, "by", by)
}

func (c *Clock) tellAhead(by time.Duration) {
	c.log.Warn("cluster time is ahead of the wall clock, probably after a clock error; displayed timestamps are ahead too, but durations are correct", "by", by)
}
