package catalog

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Whoever guesses a password gets so far, over all nodes.
const (
	MaxTries  = 10
	TriesTime = 15 * time.Minute
)

// Try counts a password before it is tried.
type Try struct {
	Ref    Ref         `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Try) NoResult() {}

// Apply does it; an error of Kind Limit: there were too many.
func (c Try) Apply(tx kv.Tx, now mail.Time) error {
	s, err := current(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	if s.Tries == 0 || now.Sub(s.TriesSince) >= TriesTime {
		s.Tries, s.TriesSince = 0, now
	}
	if s.Tries >= MaxTries {
		minutes := (s.TriesSince.Add(TriesTime).Sub(now) + time.Minute - 1) / time.Minute
		return mail.Fail(mail.Limit, fmt.Sprintf("%d wrong passwords were entered for the mirror of %s; try again in %d min", MaxTries, c.Domain, minutes))
	}
	s.Tries++
	return putState(tx, c.Ref, &s)
}

// LockedUntil is when passwords are tried again; 0: they are.
func (s *State) LockedUntil(now mail.Time) mail.Time {
	if until := s.TriesSince.Add(TriesTime); s.Tries >= MaxTries && until > now {
		return until
	}
	return 0
}

// End says how a Sending has ended.
type End string

// The ends.
const (
	Finished    End = "finished"
	Stalled     End = "stalled"     // the account had no room for more, and its mail did not leave
	Interrupted End = "interrupted" // the node has stopped, or did not reach the others
)

// Sending is mail of a period on its way into the queue again. The node that was given the password does it.
type Sending struct {
	Job   uint64    `cbor:"1,keyasint"` // drawn by chance
	Since mail.Time `cbor:"2,keyasint,omitempty"`
	Until mail.Time `cbor:"3,keyasint"`
	Began mail.Time `cbor:"4,keyasint,omitempty"`
	Heard mail.Time `cbor:"5,keyasint,omitempty"` // of that node, last

	Total  int64 `cbor:"6,keyasint,omitempty"`
	Done   int64 `cbor:"7,keyasint,omitempty"`
	Large  int64 `cbor:"8,keyasint,omitempty"` // passed over: the account had no room for it
	Unread int64 `cbor:"9,keyasint,omitempty"` // passed over: its time was over meanwhile, or it is damaged

	End End `cbor:"10,keyasint,omitempty"` // empty: it goes on
}

// Silence is how long a Sending that goes on is not heard of at most.
const Silence = 3 * time.Minute

// Ended is End, also of one whose node has died.
func (s *Sending) Ended(now mail.Time) End {
	if s.End == "" && now.Sub(s.Heard) > Silence {
		return Interrupted
	}
	return s.End
}

// Report tells of a Sending. With By it begins one, which takes the place of the one before.
type Report struct {
	Ref     Ref         `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	Sending Sending     `cbor:"3,keyasint"` // Began, Heard and Done are counted here
	By      string      `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Report) NoResult() {}

// Apply notes it. An error of Kind NotFound: it is not to go on.
func (c Report) Apply(tx kv.Tx, now mail.Time) error {
	s, err := current(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	is := c.Sending
	switch {
	case s.Does(is.Job):
		is.Began, is.Done = s.Sending.Began, s.Sending.Done
	case c.By == "":
		return overtaken(c.Domain)
	default: // the password was right
		is.Began, is.Done, s.Tries, s.TriesSince = now, 0, 0, 0
	}
	is.Heard, s.Sending = now, &is
	return putState(tx, c.Ref, &s)
}

// Does reports whether a job is the last that was begun.
func (s *State) Does(job uint64) bool { return s.Sending != nil && s.Sending.Job == job }

func overtaken(domain mail.Domain) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("a newer resend request for %s has replaced this one", domain))
}

// Resent names a copy that is queued again.
type Resent struct {
	Ref    Ref         `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
	Job    uint64      `cbor:"3,keyasint"`
	Copy   Place       `cbor:"4,keyasint"`
	Sent   int         `cbor:"5,keyasint,omitempty"` // as it was read
}

// Apply lets queue do that, and notes the message that it gives: once, whoever asks again. Errors by Kind:
// NotFound, the Sending is not to go on; Exists, this was done; Conflict, the copy is gone.
func (c Resent) Apply(tx kv.Tx, now mail.Time, queue func() (mail.ID, error)) error {
	s, err := current(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	if !s.Does(c.Job) {
		return overtaken(c.Domain)
	}
	key := copyKey(c.Ref, c.Copy)
	v, err := tx.Get(key)
	if err != nil {
		return err
	}
	var one Copy
	switch {
	case v == nil || kv.Decode(v, &one) != nil || one.Until <= now:
		return mail.Fail(mail.Conflict, "this copy has expired")
	case one.Sent != c.Sent:
		return mail.Fail(mail.Exists, "this copy has just been resent")
	}
	if one.SentAs, err = queue(); err != nil {
		return err
	}
	one.Sent++
	if err := tx.Set(key, kv.Encode(one)); err != nil {
		return err
	}
	s.Sending.Done, s.Sending.Heard = s.Sending.Done+1, now
	return putState(tx, c.Ref, &s)
}
