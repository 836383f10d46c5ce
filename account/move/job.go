package move

import (
	"cmp"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file holds what the source's leader needs, besides Outgoing, to perform a move, and what it reports.

// JobInstructed is the Text of a spool.EffectForward that announces a new Job.Revision.
const JobInstructed = "job"

var jobTable = kv.Table[Job]{Prefix: jobPrefix, DecodeError: damagedRecord}

// Job is the source's record of the work on an account's latest move.
type Job struct {
	ID       ID       `cbor:"1,keyasint"`
	Revision int64    `cbor:"2,keyasint,omitempty"` // increases with each instruction to the leader
	CA       string   `cbor:"3,keyasint,omitempty"` // PEM certificates to trust for the destination; empty for the system's
	Hosts    Hosts    `cbor:"4,keyasint,omitzero"`
	Progress Progress `cbor:"5,keyasint,omitzero"`

	CancelBy     string `cbor:"6,keyasint,omitempty"` // the user who requested cancellation; empty if there is no request
	CancelReason string `cbor:"7,keyasint,omitempty"`
}

// Hosts holds the names under which the destination serves customers.
type Hosts struct {
	MX      []string `cbor:"1,keyasint,omitempty"`
	Clients []string `cbor:"2,keyasint,omitempty"` // for mail clients, such as "IMAP mail.example.net:993"
}

// Progress is the leader's report on a move.
type Progress struct {
	Bytes   int64  `cbor:"1,keyasint,omitempty"` // size of the message bodies
	Copied  int64  `cbor:"2,keyasint,omitempty"` // the part that the destination has
	Problem string `cbor:"3,keyasint,omitempty"` // why the last attempt failed
	Stalled bool   `cbor:"4,keyasint,omitempty"` // the problem needs an operator

	ProblemCause Cause `cbor:"5,keyasint,omitempty"` // 0 before protocol 25; read it through Cause
}

// Job returns the job of a move, or nil if StartJob has not been applied for it.
func (r Reader) Job(ref Ref) (*Job, error) {
	job, err := jobTable.Get(r.R, loginKey(jobPrefix, ref.Login))
	if job == nil || job.ID != ref.ID {
		return nil, err
	}
	return job, err
}

// loadJob returns the records of a move whose job has been started, or mail.NotFound.
func loadJob(r kv.Reader, ref Ref) (*Outgoing, *Job, error) {
	o, err := loadOutgoing(r, ref)
	if err != nil {
		return nil, nil, err
	}
	job, err := Reader{R: r}.Job(ref)
	if job == nil && err == nil {
		err = mail.Fail(mail.NotFound, "the move of account "+string(ref.Login)+" has not been started completely")
	}
	return o, job, err
}

// instruct stores a job, and makes the leader begin a new attempt.
func (j *Job) instruct(tx *spool.Txn, login mail.Login) error {
	j.Revision++
	j.Progress = Progress{Bytes: j.Progress.Bytes, Copied: j.Progress.Copied}
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectForward, Login: login, Text: JobInstructed})
	return jobTable.Put(tx.Tx, loginKey(jobPrefix, login), *j)
}

// StartJob is the command that hands a move to the leader, once the destination has reserved the account. Repeating it
// replaces the destination's URL and CA certificates.
type StartJob struct {
	Ref   `cbor:"1,keyasint"`
	URL   string `cbor:"2,keyasint"`
	CA    string `cbor:"3,keyasint,omitempty"`
	Hosts Hosts  `cbor:"4,keyasint,omitzero"`
	By    string `cbor:"5,keyasint"`

	// Cluster is the ID of the destination if that has just applied Reconnect, which ends Outgoing.Problem.
	Cluster string `cbor:"6,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (StartJob) NoResult() {}

// Apply returns mail.Conflict if the move is over.
func (c StartJob) Apply(tx *spool.Txn) error {
	o, err := loadOutgoing(tx.Tx, c.Ref)
	if err != nil {
		return err
	}
	if !o.IsActive() {
		return o.wrongPhase("continue")
	}
	job, err := Reader{R: tx.Tx}.Job(c.Ref)
	switch {
	case err != nil:
		return err
	case job == nil:
		job = &Job{ID: c.ID}
	case c.CA != job.CA || c.URL != o.To.URL || c.Cluster != "":
		err = audit(tx.Tx, tx.Now, c.By, "update", c.Ref, "to "+c.URL)
	}
	if c.Cluster != "" {
		o.To.Cluster = c.Cluster
		o.clearProblem()
	}
	o.To.URL, job.CA, job.Hosts = c.URL, c.CA, c.Hosts
	return cmp.Or(err, o.store(tx.Tx), job.instruct(tx, c.Login))
}

// RequestCancel is the command that makes the leader cancel a move at the destination, and then here.
type RequestCancel struct {
	Ref    `cbor:"1,keyasint"`
	Reason string `cbor:"2,keyasint"`
	By     string `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (RequestCancel) NoResult() {}

// Apply keeps the reason of the first request. It does nothing if the move has an outcome.
func (c RequestCancel) Apply(tx *spool.Txn) error {
	o, job, err := loadJob(tx.Tx, c.Ref)
	if err != nil || !o.IsRunning() {
		return err
	}
	if job.CancelBy == "" {
		job.CancelBy, job.CancelReason = c.By, truncate(c.Reason)
		err = audit(tx.Tx, tx.Now, c.By, "cancel request", c.Ref, "to "+o.To.String()+": "+job.CancelReason)
	}
	return cmp.Or(err, job.instruct(tx, c.Login))
}

// CanceledByRestore is the Job.CancelBy of a move that was still copying when the restored backup was made.
const CanceledByRestore = "restore"

// cancelRestoredJob is RequestCancel for a state that no node has opened yet. It creates the job if there is none.
func cancelRestoredJob(tx kv.Tx, ref Ref) error {
	job, err := Reader{R: tx}.Job(ref)
	if err != nil {
		return err
	}
	if job == nil {
		job = &Job{ID: ref.ID}
	}
	job.CancelBy, job.CancelReason = CanceledByRestore, "the cluster was restored from a backup"
	return jobTable.Put(tx, loginKey(jobPrefix, ref.Login), *job)
}

// ReportProgress is the command that records the leader's progress, so that every node can show it.
type ReportProgress struct {
	Ref      `cbor:"1,keyasint"`
	Revision int64    `cbor:"2,keyasint"` // of the job that the leader worked on
	Progress Progress `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (ReportProgress) NoResult() {}

// Apply ignores a report from before the latest instruction.
func (c ReportProgress) Apply(tx *spool.Txn) error {
	_, job, err := loadJob(tx.Tx, c.Ref)
	if err != nil || job.Revision != c.Revision {
		return err
	}
	job.Progress = c.Progress
	job.Progress.Problem = truncate(c.Progress.Problem)
	return jobTable.Put(tx.Tx, loginKey(jobPrefix, c.Login), *job)
}

// IsRunning reports whether the move exists and the source does not know its outcome yet. o may be nil.
func (o *Outgoing) IsRunning() bool { return o != nil && (o.Phase == Copying || o.Phase == Closed) }
