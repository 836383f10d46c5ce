package session

import (
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// greetings is how many answers a server may take GreetingTimeout for before it takes mail.
const greetings = 6

// watchdog ends a session that holds a queue and moves nothing (B24). Every wait of a session
// has a bound of its own, so it never has to: if it does, that is a bug, and log and metric
// tell of it. Without it the queue would be claimed until the node is started anew.
type watchdog struct {
	limit time.Duration
	since time.Time
	moved atomic.Int64 // nanoseconds after since
	timer *time.Timer
}

// StallTimeout is longer than any wait of a session without a byte or an answer.
func StallTimeout(c *Config) time.Duration {
	return time.Minute + max(smtpclient.MaxAddrs*c.ConnectTimeout, greetings*c.GreetingTimeout, c.CommandTimeout, c.DataTimeout, c.Linger)
}

// watch begins to watch over the session.
func (s *Session) watch() {
	d := &s.dog
	d.limit, d.since = StallTimeout(s.cfg), time.Now()
	d.timer = time.AfterFunc(d.limit, s.look)
}

// moves tells the watchdog that something went on.
func (d *watchdog) moves() { d.moved.Store(int64(time.Since(d.since))) }

// look ends the session if it has stood still for too long.
func (s *Session) look() {
	d := &s.dog
	still := time.Since(d.since) - time.Duration(d.moved.Load())
	if still < d.limit {
		d.timer.Reset(d.limit - still)
		return
	}
	words := fmt.Sprintf("%s for %s and was terminated", spool.FaultStuck, still.Round(time.Second))
	s.deps.Metrics.stuck.Inc()
	s.deps.Log.Error(fmt.Sprintf("delivery session terminated after stalling for %s; will retry; please report this bug", still.Round(time.Second)),
		"queue", s.queue, "session", s.id)
	s.status.note(func(n *notes) { n.failed, n.words, n.bad = true, words, true })
	s.control.cancel(errStuck)
}
