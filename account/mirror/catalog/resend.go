package catalog

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Cluster-wide rate limit on attempts at a mirror's password.
const (
	MaxPasswordAttempts   = 10
	PasswordAttemptWindow = 15 * time.Minute
)

// CountPasswordAttempt is the command that counts an attempt before the password is checked.
type CountPasswordAttempt struct {
	Ref    KeyRef      `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (CountPasswordAttempt) NoResult() {}

// Apply counts the attempt. It returns mail.Limit if there have been too many.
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
		return mail.Failf(mail.Limit, "%d wrong passwords were entered for the mirror of %s; try again in %d min", MaxPasswordAttempts, c.Domain, minutes)
	}
	s.PasswordAttempts++
	return putState(tx, c.Ref, &s)
}

// LockedUntil returns when the password lockout ends, or 0 if there is none.
func (s *State) LockedUntil(now mail.Time) mail.Time {
	if until := s.AttemptsSince.Add(PasswordAttemptWindow); s.PasswordAttempts >= MaxPasswordAttempts && until > now {
		return until
	}
	return 0
}

// ResendOutcome is how a resend job ended.
type ResendOutcome string

// The outcomes.
const (
	Finished    ResendOutcome = "finished"
	Stalled     ResendOutcome = "stalled"     // no quota was available and the account's mail was not being delivered
	Interrupted ResendOutcome = "interrupted" // the node stopped or could not reach the cluster
)

// ResendStatus is the progress of a job that queues the mail of a period again. The job runs on the node that
// received the password.
type ResendStatus struct {
	JobID         uint64    `cbor:"1,keyasint"` // random
	Since         mail.Time `cbor:"2,keyasint,omitempty"`
	Until         mail.Time `cbor:"3,keyasint"`
	Started       mail.Time `cbor:"4,keyasint,omitempty"`
	LastHeartbeat mail.Time `cbor:"5,keyasint,omitempty"` // latest report from the job

	Total      int64 `cbor:"6,keyasint,omitempty"`
	Done       int64 `cbor:"7,keyasint,omitempty"`
	TooLarge   int64 `cbor:"8,keyasint,omitempty"` // copies skipped because they exceed the quota
	Unreadable int64 `cbor:"9,keyasint,omitempty"` // copies skipped because they have since expired or are corrupt

	Outcome ResendOutcome `cbor:"10,keyasint,omitempty"` // empty while the job is running
}

// HeartbeatTimeout is the time without a report after which a resend job counts as interrupted.
const HeartbeatTimeout = 3 * time.Minute

// OutcomeAt returns Outcome, or Interrupted if the job's heartbeat has timed out at now.
func (s *ResendStatus) OutcomeAt(now mail.Time) ResendOutcome {
	if s.Outcome == "" && now.Sub(s.LastHeartbeat) > HeartbeatTimeout {
		return Interrupted
	}
	return s.Outcome
}

// ReportResend is the command that updates the status of a resend job. If By is set, it starts a new job, which
// supersedes the previous one.
type ReportResend struct {
	Ref    KeyRef       `cbor:"1,keyasint"`
	Domain mail.Domain  `cbor:"2,keyasint"`
	Status ResendStatus `cbor:"3,keyasint"` // Apply sets Started, LastHeartbeat and Done
	By     string       `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (ReportResend) NoResult() {}

// Apply stores the status. mail.NotFound means that the job must stop.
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
	default: // a new job proves that the password was correct
		status.Started, status.Done, s.PasswordAttempts, s.AttemptsSince = now, 0, 0, 0
	}
	status.LastHeartbeat, s.Resend = now, &status
	return putState(tx, c.Ref, &s)
}

// IsCurrentJob reports whether job is the most recently started resend job.
func (s *State) IsCurrentJob(job uint64) bool { return s.Resend != nil && s.Resend.JobID == job }

func errSuperseded(domain mail.Domain) error {
	return mail.Failf(mail.NotFound, "a newer resend request for %s has replaced this one", domain)
}

// MarkResent identifies a copy that a resend job is queuing again.
type MarkResent struct {
	Ref         KeyRef      `cbor:"1,keyasint"`
	Domain      mail.Domain `cbor:"2,keyasint"`
	JobID       uint64      `cbor:"3,keyasint"`
	Copy        CopyID      `cbor:"4,keyasint"`
	ResendCount int         `cbor:"5,keyasint,omitempty"` // Copy.ResendCount when the copy was read
}

// Apply calls enqueue and records the new message ID in the copy. It does so only once, even if the command is
// retried. It returns mail.NotFound if the job must stop, mail.Exists if the copy has already been resent, and
// mail.Conflict if the copy has expired.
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
