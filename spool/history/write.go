package history

import (
	"encoding/binary"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Writer writes the history records of one command. Recording needs no reads, except to update the
// statistics, to write a summary, to amend an event or to remove an account.
type Writer struct {
	Tx  kv.Tx
	Now mail.Time

	// CommandID is the command's position in the Raft log, as an ID. It orders the events of a message, which may
	// have equal times. No message from an earlier log entry has a greater ID.
	CommandID  mail.ID
	LastID     mail.ID // the last ID assigned before this command, possibly in the same log entry
	eventSeq   uint16  // number of events written by this command
	summarized bool    // this command has already called writeSummary

	// CountVerdicts adds the command's attempts to the statistics. It is not set for mail that is queued again.
	CountVerdicts bool

	// OmitCauses stores records without a Cause, Note or Fault. It is set before CauseVersion.
	OmitCauses bool

	// OmitFrom stores records without Headers.From. It is set before FromVersion.
	OmitFrom bool

	// OmitFingerprints stores records without a Fingerprint. It is set before FingerprintVersion.
	OmitFingerprints bool

	Observer Observer // nil if there is none
}

// Observer is notified of each attempt and event, within the command that records it. Arguments are passed by
// value, so that they do not escape to the heap when there is no observer.
type Observer interface {
	OnAttempt(attemptID AttemptID, a Attempt, at mail.Time) error
	OnEvent(login mail.Login, id mail.ID, e Event) error
}

// RecordArrival records an attempt that reached the spool. id is the message's ID or, if the spool refused the
// message, an ID that no message has.
func (w *Writer) RecordArrival(id mail.ID, a *Attempt) error {
	return w.put(AttemptID{ID: id}, a, w.Now)
}

func (w *Writer) put(attemptID AttemptID, a *Attempt, at mail.Time) error {
	w.omitUnsupported(a)
	a.truncateReason()
	a.Helo, a.Reply = truncate(a.Helo), truncate(a.Reply)
	a.Headers = a.Headers.withinLimits()
	key := attemptKey(a.Login, attemptID)
	if err := w.Tx.Set(key, encodeAttempt(a, at)); err != nil {
		return err
	}
	if a.Headers.MessageID != "" {
		if err := w.Tx.Set(messageIDIndexKey(a.Headers.MessageID, key), nil); err != nil {
			return err
		}
	}
	if err := w.count(a, at); err != nil {
		return err
	}
	if w.Observer != nil {
		if err := w.Observer.OnAttempt(attemptID, *a, at); err != nil {
			return err
		}
	}
	if err := w.Tx.Set(accountIndexKey(a.Login, attemptID), nil); err != nil || w.summarized || !isSummaryDue(attemptID) {
		return err
	}
	w.summarized = true
	// Local disk damage in old history records must not block mail. The other replicas then have one more summary,
	// but this replica must be replaced anyway.
	if err := w.writeSummary(attemptID.ID); !kv.IsDamage(err) {
		return err
	}
	return nil
}

// omitUnsupported clears the fields of an attempt that the cluster's protocol version lacks, and an oversized fingerprint.
func (w *Writer) omitUnsupported(a *Attempt) {
	if w.OmitCauses {
		a.Cause = Cause{}
	}
	if w.OmitFrom {
		a.Headers.From = ""
	}
	if w.OmitFingerprints || len(a.Fingerprint) > MaxFingerprintBytes {
		a.Fingerprint = ""
	}
}

// RecordEvent records an event for a message that RecordArrival has recorded, or for some of its recipients.
func (w *Writer) RecordEvent(login mail.Login, id mail.ID, e Event) error {
	e.At, e.By, e.Text, e.LastFailure = w.Now, truncate(e.By), truncate(e.Text), truncate(e.LastFailure)
	e.Note = e.storedNote()
	if w.OmitCauses {
		e.Note = Note{}
		e.Fault = fault.Info{}
	}
	if e.Kind == Unconfirmed { // a failed attempt, and so not for the observer
		n, err := w.countEvents(login, id, Unconfirmed)
		if err != nil || n >= MaxUnconfirmed {
			return err
		}
	} else if w.Observer != nil {
		if err := w.Observer.OnEvent(login, id, e); err != nil {
			return err
		}
	}
	w.eventSeq++
	key := binary.BigEndian.AppendUint64(eventKey(login, id), uint64(w.CommandID))
	return w.Tx.Set(binary.BigEndian.AppendUint16(key, w.eventSeq), encodeEvent(&e))
}

// MaxUnconfirmed limits the Unconfirmed events of a message, because a server may disconnect at every retry.
const MaxUnconfirmed = 20

func (w *Writer) countEvents(login mail.Login, id mail.ID, kind EventKind) (n int, err error) {
	prefix := eventKey(login, id)
	for _, value := range w.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if e, _ := decodeEvent(value); e.Kind == kind {
			n++
		}
	}
	return n, err
}

// MarkWithheld adds NoteDSNWithheld to the recorded bounces of some recipients of a message. The sender is checked only
// after the bounce has been recorded, and a second event would report it twice.
func (w *Writer) MarkWithheld(login mail.Login, id mail.ID, failed []mail.Address) (err error) {
	hasFailed := func(a mail.Address) bool { return slices.Contains(failed, a) }
	var keys, values [][]byte
	prefix := eventKey(login, id)
	for key, value := range w.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		e, decodeErr := decodeEvent(value)
		isReported := decodeErr == nil && e.Kind == Bounced && e.Note.Kind != NoteDSNWithheld
		if isReported && slices.ContainsFunc(e.To, hasFailed) {
			e.Note = Note{Kind: NoteDSNWithheld, Quote: e.Text}
			e.Text = truncate(mail.ForgedNote + e.Text)
			keys = append(keys, slices.Clone(key))
			values = append(values, encodeEvent(&e))
		}
	}
	if err != nil {
		return err
	}
	for i, key := range keys {
		if err := w.Tx.Set(key, values[i]); err != nil {
			return err
		}
	}
	return nil
}

// DeleteAccount writes a tombstone for an account that is being removed. This hides its history immediately, and
// Expire deletes the records later.
func (w *Writer) DeleteAccount(login mail.Login) error {
	if err := w.deleteCounts(login); err != nil {
		return err
	}
	if found, err := kv.Any(w.Tx, kv.Prefix(accountKey(login))); !found {
		return err
	}
	return w.Tx.Set(tombstoneKey(login), appendID(nil, w.LastID))
}

// Limits on a RecordRefusals command.
const (
	MaxAttempts   = 500
	MaxAttemptAge = 2 * 60 * 1_000_000 // in microseconds; a greater Attempt.Age is clamped to this
)

// RecordRefusals is the command that records a node's batch of refused attempts, oldest first.
type RecordRefusals struct {
	Attempts []Attempt `cbor:"1,keyasint"`
}

// Check returns an error if c exceeds a limit or contains an invalid attempt.
func (c *RecordRefusals) Check() error {
	if len(c.Attempts) > MaxAttempts {
		return mail.Failf(mail.Invalid, "too many attempts in one command: %d (limit %d)", len(c.Attempts), MaxAttempts)
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		switch {
		case !a.Verdict.IsRefusal():
			return mail.Failf(mail.Invalid, "attempt %d was accepted (%s), and must be recorded with its message", i, a.Verdict)
		case len(a.To) > MaxRecipients:
			return mail.Failf(mail.Invalid, "attempt %d names %d recipients; at most %d", i, len(a.To), MaxRecipients)
		case strings.ContainsRune(string(a.Login), 0):
			return mail.Failf(mail.Invalid, "attempt %d has the invalid login %q", i, a.Login)
		}
	}
	return nil
}

// RecordRefusals records the attempts in c under id, which must not be the ID of any message.
func (w *Writer) RecordRefusals(id mail.ID, c RecordRefusals) error {
	if err := c.Check(); err != nil {
		return err
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		age := mail.Time(min(max(a.Age, 0), MaxAttemptAge))
		attemptID := AttemptID{ID: id, Seq: uint16(len(c.Attempts) - i)} // so that the newest sorts first
		if err := w.put(attemptID, a, w.Now-min(age, w.Now)); err != nil {
			return err
		}
	}
	return nil
}
