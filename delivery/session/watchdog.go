package session

import (
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxGreetingReplies is how many answers a server may take GreetingTimeout for before it takes mail.
const maxGreetingReplies = 6

// watchdog ends a session that holds a queue and moves nothing (B24). Every wait of a session
// has a bound of its own, so it never has to: if it does, that is a bug, and log and metric
// tell of it. Without it the queue would be claimed until the node is started anew.
type watchdog struct {
	timeout      time.Duration
	start        time.Time
	lastProgress atomic.Int64 // nanoseconds after since
	timer        *time.Timer
}

// StallTimeout is longer than any wait of a session without a byte or an answer.
func StallTimeout(c *Config) time.Duration {
	return time.Minute + max(smtpclient.MaxAddrs*c.ConnectTimeout, maxGreetingReplies*c.GreetingTimeout, c.CommandTimeout, c.DataTimeout, c.Linger)
}

// startWatchdog begins to watch over the session.
func (s *Session) startWatchdog() {
	w := &s.watchdog
	w.timeout, w.start = StallTimeout(s.cfg), time.Now()
	w.timer = time.AfterFunc(w.timeout, s.checkStalled)
}

// recordProgress tells the watchdog that something went on.
func (w *watchdog) recordProgress() { w.lastProgress.Store(int64(time.Since(w.start))) }

// checkStalled ends the session if it has stood still for too long.
func (s *Session) checkStalled() {
	w := &s.watchdog
	idle := time.Since(w.start) - time.Duration(w.lastProgress.Load())
	if idle < w.timeout {
		w.timer.Reset(w.timeout - idle)
		return
	}
	reason := fmt.Sprintf("%s for %s and was terminated", spool.FaultStuck, idle.Round(time.Second))
	s.deps.Metrics.stuck.Inc()
	s.deps.Log.Error(fmt.Sprintf("delivery session terminated after stalling for %s; will retry; please report this bug", idle.Round(time.Second)),
		"queue", s.queue, "session", s.id)
	s.status.update(func(n *progress) { n.failed, n.reason, n.isError = true, reason, true })
	s.control.cancel(errStuck)
}
