package catalog

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Whoever guesses a password gets so far, over all nodes.
const (
	MaxPasswordAttempts   = 10
	PasswordAttemptWindow = 15 * time.Minute
)

// CountPasswordAttempt counts a password before it is tried.
type CountPasswordAttempt struct {
	Ref    KeyRef      `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (CountPasswordAttempt) NoResult() {}

// Apply does it; an error of Kind Limit: there were too many.
func (c CountPasswordAttempt) Apply(tx kv.Tx, now mail.Time) error {
	s, err := currentState(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	if s.PasswordAttempts == 0 || now.Sub(s.AttemptsSince) >= PasswordAttemptWindow {
		s.PasswordAttempts, s.AttemptsSince = 0, now
	}
	if s.PasswordAttempts >= MaxPasswordAttempts {
		minutes := (s.AttemptsSince.Add(PasswordAttemptWindow).Sub(now) + time.Minute - 1) / time.Minute
		return mail.Fail(mail.Limit, fmt.Sprintf("%d wrong passwords were entered for the mirror of %s; try again in %d min", MaxPasswordAttempts, c.Domain, minutes))
	}
	s.PasswordAttempts++
	return putState(tx, c.Ref, &s)
}

// LockedUntil is when passwords are tried again; 0: they are.
func (s *State) LockedUntil(now mail.Time) mail.Time {
	if until := s.AttemptsSince.Add(PasswordAttemptWindow); s.PasswordAttempts >= MaxPasswordAttempts && until > now {
		return until
	}
	return 0
}

// ResendOutcome says how a Sending has ended.
type ResendOutcome string

// The ends.
const (
	Finished    ResendOutcome = "finished"
	Stalled     ResendOutcome = "stalled"     // the account had no room for more, and its mail did not leave
	Interrupted ResendOutcome = "interrupted" // the node has stopped, or did not reach the others
)

// ResendStatus is mail of a period on its way into the queue again. The node that was given the password does it.
type ResendStatus struct {
	JobID         uint64    `cbor:"1,keyasint"` // drawn by chance
	Since         mail.Time `cbor:"2,keyasint,omitempty"`
	Until         mail.Time `cbor:"3,keyasint"`
	Started       mail.Time `cbor:"4,keyasint,omitempty"`
	LastHeartbeat mail.Time `cbor:"5,keyasint,omitempty"` // of that node, last

	Total      int64 `cbor:"6,keyasint,omitempty"`
	Done       int64 `cbor:"7,keyasint,omitempty"`
	TooLarge   int64 `cbor:"8,keyasint,omitempty"` // passed over: the account had no room for it
	Unreadable int64 `cbor:"9,keyasint,omitempty"` // passed over: its time was over meanwhile, or it is damaged

	Outcome ResendOutcome `cbor:"10,keyasint,omitempty"` // empty: it goes on
}

// HeartbeatTimeout is how long a Sending that goes on is not heard of at most.
const HeartbeatTimeout = 3 * time.Minute

// OutcomeAt is End, also of one whose node has died.
func (s *ResendStatus) OutcomeAt(now mail.Time) ResendOutcome {
	if s.Outcome == "" && now.Sub(s.LastHeartbeat) > HeartbeatTimeout {
		return Interrupted
	}
	return s.Outcome
}

// ReportResend tells of a Sending. With By it begins one, which takes the place of the one before.
type ReportResend struct {
	Ref    KeyRef       `cbor:"1,keyasint"`
	Domain mail.Domain  `cbor:"2,keyasint"`
	Status ResendStatus `cbor:"3,keyasint"` // Began, Heard and Done are counted here
	By     string       `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (ReportResend) NoResult() {}

// Apply notes it. An error of Kind NotFound: it is not to go on.
func (c ReportResend) Apply(tx kv.Tx, now mail.Time) error {
	s, err := currentState(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	status := c.Status
	switch {
	case s.IsCurrentJob(status.JobID):
		status.Started, status.Done = s.Resend.Started, s.Resend.Done
	case c.By == "":
		return errSuperseded(c.Domain)
	default: // the password was right
		status.Started, status.Done, s.PasswordAttempts, s.AttemptsSince = now, 0, 0, 0
	}
	status.LastHeartbeat, s.Resend = now, &status
	return putState(tx, c.Ref, &s)
}

// IsCurrentJob reports whether a job is the last that was begun.
func (s *State) IsCurrentJob(job uint64) bool { return s.Resend != nil && s.Resend.JobID == job }

func errSuperseded(domain mail.Domain) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("a newer resend request for %s has replaced this one", domain))
}

// MarkResent names a copy that is queued again.
type MarkResent struct {
	Ref         KeyRef      `cbor:"1,keyasint"`
	Domain      mail.Domain `cbor:"2,keyasint"`
	JobID       uint64      `cbor:"3,keyasint"`
	Copy        CopyID      `cbor:"4,keyasint"`
	ResendCount int         `cbor:"5,keyasint,omitempty"` // as it was read
}

// Apply lets queue do that, and notes the message that it gives: once, whoever asks again. Errors by Kind:
// NotFound, the Sending is not to go on; Exists, this was done; Conflict, the copy is gone.
func (c MarkResent) Apply(tx kv.Tx, now mail.Time, enqueue func() (mail.ID, error)) error {
	s, err := currentState(Reader{tx}, c.Ref, c.Domain)
	if err != nil {
		return err
	}
	if !s.IsCurrentJob(c.JobID) {
		return errSuperseded(c.Domain)
	}
	key := copyKey(c.Ref, c.Copy)
	v, err := tx.Get(key)
	if err != nil {
		return err
	}
	var record Copy
	switch {
	case v == nil || kv.Decode(v, &record) != nil || record.Expires <= now:
		return mail.Fail(mail.Conflict, "this copy has expired")
	case record.ResendCount != c.ResendCount:
		return mail.Fail(mail.Exists, "this copy has just been resent")
	}
	if record.LastResendID, err = enqueue(); err != nil {
		return err
	}
	record.ResendCount++
	if err := tx.Set(key, kv.Encode(record)); err != nil {
		return err
	}
	s.Resend.Done, s.Resend.LastHeartbeat = s.Resend.Done+1, now
	return putState(tx, c.Ref, &s)
}
