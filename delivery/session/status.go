package session

import (
	"errors"
	"sync"
	"time"

	"bsmtpd/mail"
)

// status is the progress of a session. All of its goroutines update it.
type status struct {
	mu         sync.Mutex // guards what follows
	progress   progress
	limitTimer *time.Timer // enforces Config.SessionLimit; nil before the first connection
}

// progress accumulates the data that a session reports when it ends.
type progress struct {
	sent            int // number of recipients delivered
	answered        int
	failed          bool // a route could not be used
	connLost        bool // a connection broke
	remote          string
	banner          string
	reason          string
	isError         bool         // reason describes a failure
	damaged         bool         // some message records could not be decoded
	storeFault      string       // why mail in the object store was deferred; empty if none was
	awaitsStore     bool         // some of that mail can be sent when the store returns
	feedback        DestFeedback // the state of the remote servers, for an outbound queue
	earliestRetry   mail.Time    // earliest retry time of the messages that stay queued
	lastSeen        mail.ID      // highest message ID that was processed
	firstUnanswered mail.ID      // lowest message ID of an abandoned job; 0 if there is none
}

func (st *status) update(f func(*progress)) {
	st.mu.Lock()
	defer st.mu.Unlock()
	f(&st.progress)
}

// snapshot returns a copy of the progress so far.
func (st *status) snapshot() progress {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.progress
}

// recordRetryAt records that a message stays queued until the given time.
func (st *status) recordRetryAt(until mail.Time) {
	st.update(func(p *progress) {
		if p.earliestRetry == 0 || until < p.earliestRetry {
			p.earliestRetry = until
		}
	})
}

// recordUnanswered records a message that got no reply and stays queued unchanged.
func (st *status) recordUnanswered(id mail.ID) {
	st.update(func(p *progress) {
		if p.firstUnanswered == 0 || id < p.firstUnanswered {
			p.firstUnanswered = id
		}
	})
}

// ignoreDamaged returns nil if err reports a damaged record, so that the other messages are still delivered. It
// returns other errors unchanged. An undecodable record is set aside when the session finishes. A record in a
// damaged file (kv.DamageError) is not, because it may be intact on another node.
func (st *status) ignoreDamaged(err error) error {
	if mail.KindOf(err) != mail.Broken {
		return err
	}
	var file interface{ Damaged() }
	if !errors.As(err, &file) {
		st.update(func(p *progress) { p.damaged = true })
	}
	return nil
}

// startTimer starts the session's time limit, unless it is already running. It is first called when a connection is
// established, because connecting has its own timeouts. A session that was halted while connecting would have no
// result and would be restarted immediately, forever.
func (st *status) startTimer(limit time.Duration, c *control) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.limitTimer == nil {
		st.limitTimer = time.AfterFunc(limit, c.halt)
	}
}

func (st *status) stopTimer() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.limitTimer != nil {
		st.limitTimer.Stop()
	}
}
