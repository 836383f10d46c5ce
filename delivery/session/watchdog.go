package session

import (
	"fmt"
	"sync/atomic"
	"time"

	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

// maxGreetingReplies is the number of replies before the first transaction that may each take GreetingTimeout.
const maxGreetingReplies = 6

// watchdog aborts a session that holds a claim but makes no progress (guarantee B24). Without it, the queue would
// stay claimed until the node restarts. Every wait in a session has its own timeout, so the watchdog fires only
// because of a bug, which it logs and counts.
type watchdog struct {
	start        time.Time
	lastProgress atomic.Int64 // nanoseconds since start
	timer        *time.Timer
}

// StallTimeout returns the watchdog's timeout. It exceeds the longest time that a healthy session can go without a
// write or a reply.
func StallTimeout(c *Config) time.Duration {
	return time.Minute + max(smtpclient.MaxAddrs*c.ConnectTimeout, maxGreetingReplies*c.GreetingTimeout, c.CommandTimeout, c.DataTimeout, c.Linger)
}

// recordProgress restarts the watchdog's timeout.
func (w *watchdog) recordProgress() { w.lastProgress.Store(int64(time.Since(w.start))) }

// checkStalled aborts the session if it has made no progress within the timeout, and otherwise rearms the timer.
func (s *Session) checkStalled() {
	w, timeout := &s.watchdog, StallTimeout(s.cfg)
	idle := time.Since(w.start) - time.Duration(w.lastProgress.Load())
	if idle < timeout {
		w.timer.Reset(timeout - idle)
		return
	}
	reason := fmt.Sprintf("%s for %s and was terminated", errStuck, idle.Round(time.Second))
	s.Metrics.stuck.Inc()
	s.Log.Error(fmt.Sprintf("delivery session terminated after stalling for %s; will retry; please report this bug", idle.Round(time.Second)),
		"queue", s.queue, "session", s.claimResult.Session)
	s.recordFailure(reason, fault.Info{Cause: fault.Stalled})
	s.control.cancel(errStuck)
}
