package session

import (
	"errors"
	"sync"
	"time"

	"bsmtpd/mail"
)

// status is the progress of a session. All of its goroutines update it.
type status struct {
	mu    sync.Mutex // guards what follows
	notes notes
	soft  *time.Timer // enforces Config.SessionLimit; nil before the first connection
}

// notes are what the session will say about itself.
type notes struct {
	sent     int // recipients
	answered int
	failed   bool // a route could not be used
	lost     bool // a connection broke
	remote   string
	banner   string
	words    string
	bad      bool      // words tell of a failure
	damaged  bool      // rows do not decode
	met      Met       // what the servers in the world said
	earliest mail.Time // least RetryAt of what stays
	seen     mail.ID   // greatest
	left     mail.ID   // least that was begun or handed out without an answer; 0: none
}

func (st *status) note(f func(*notes)) {
	st.mu.Lock()
	defer st.mu.Unlock()
	f(&st.notes)
}

// snapshot returns a copy of the progress so far.
func (st *status) snapshot() notes {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.notes
}

// stays notes that a message stays in the queue until a time.
func (st *status) stays(until mail.Time) {
	st.note(func(n *notes) {
		if n.earliest == 0 || until < n.earliest {
			n.earliest = until
		}
	})
}

// unanswered notes a job that stays as it was.
func (st *status) unanswered(j *job) {
	st.note(func(n *notes) {
		if n.left == 0 || j.msg.ID < n.left {
			n.left = j.msg.ID
		}
	})
}

// hardError is err unless it is about a single damaged row, which is passed over:
// the others must go out. A row that does not decode is set aside in the end; one in
// a damaged file (kv.DamageError) may be whole on another node.
func (st *status) hardError(err error) error {
	if mail.KindOf(err) != mail.Broken {
		return err
	}
	var file interface{ Damaged() }
	if !errors.As(err, &file) {
		st.note(func(n *notes) { n.damaged = true })
	}
	return nil
}

// startClock lets the session's time begin with its first connection. The search
// for a server has bounds of its own; a session that ended amid it would have
// learned nothing and be followed by the next at once, for ever.
func (st *status) startClock(limit time.Duration, c *control) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.soft == nil {
		st.soft = time.AfterFunc(limit, c.halt)
	}
}

func (st *status) stopClock() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.soft != nil {
		st.soft.Stop()
	}
}
