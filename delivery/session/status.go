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

// progress are what the session will say about itself.
type progress struct {
	sent            int // recipients
	answered        int
	failed          bool // a route could not be used
	connLost        bool // a connection broke
	remote          string
	banner          string
	reason          string
	isError         bool         // words tell of a failure
	damaged         bool         // rows do not decode
	feedback        DestFeedback // what the servers in the world said
	earliestRetry   mail.Time    // least RetryAt of what stays
	lastSeen        mail.ID      // greatest
	firstUnanswered mail.ID      // least that was begun or handed out without an answer; 0: none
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

// recordRetryAt notes that a message stays in the queue until a time.
func (st *status) recordRetryAt(until mail.Time) {
	st.update(func(p *progress) {
		if p.earliestRetry == 0 || until < p.earliestRetry {
			p.earliestRetry = until
		}
	})
}

// recordUnanswered notes a job that stays as it was.
func (st *status) recordUnanswered(j *job) {
	st.update(func(p *progress) {
		if p.firstUnanswered == 0 || j.msg.ID < p.firstUnanswered {
			p.firstUnanswered = j.msg.ID
		}
	})
}

// ignoreDamaged is err unless it is about a single damaged row, which is passed over:
// the others must go out. A row that does not decode is set aside in the end; one in
// a damaged file (kv.DamageError) may be whole on another node.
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

// startTimer lets the session's time begin with its first connection. The search
// for a server has bounds of its own; a session that ended amid it would have
// learned nothing and be followed by the next at once, for ever.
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
