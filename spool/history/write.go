package history

import (
	"encoding/binary"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Writer writes what one command has to tell. It reads nothing, but where an account leaves and
// for a sheet.
type Writer struct {
	Tx  kv.Tx
	Now mail.Time

	// CommandID is the command's place in the log, in the form of an ID: two events of one message
	// may have the same time. No message of an earlier entry has a greater ID.
	CommandID  mail.ID
	LastID     mail.ID // the newest that was given before this command, which may be one of several in an entry
	eventSeq   uint16  // events of this command
	summarized bool    // a sheet, or had nothing to write one of

	Observer Observer // nil: nobody listens
}

// Observer hears what is written down, in the same command. It gets values, so that nothing moves to the heap for
// the sake of one that is not there.
type Observer interface {
	OnAttempt(attemptID AttemptID, a Attempt, at mail.Time) error
	OnEvent(login mail.Login, id mail.ID, e Event) error
}

// RecordArrival writes down an attempt that the spool has accepted as a message, or has refused:
// id is then one that no message has.
func (w *Writer) RecordArrival(id mail.ID, a *Attempt) error {
	return w.put(AttemptID{ID: id}, a, w.Now)
}

func (w *Writer) put(attemptID AttemptID, a *Attempt, at mail.Time) error {
	a.Helo, a.Reason, a.Reply = truncate(a.Helo), truncate(a.Reason), truncate(a.Reply)
	if err := w.Tx.Set(attemptKey(a.Login, attemptID), encodeAttempt(a, at)); err != nil {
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
	// No mail is kept out because old rows are damaged on this disk. Other replicas have one more
	// sheet then, and this one is to be replaced anyhow.
	if err := w.writeSummary(attemptID.ID); !kv.IsDamage(err) {
		return err
	}
	return nil
}

// RecordEvent writes down what became of a message that had Arrived, or of some of its recipients.
func (w *Writer) RecordEvent(login mail.Login, id mail.ID, e Event) error {
	e.At, e.By, e.Text, e.LastFailure = w.Now, truncate(e.By), truncate(e.Text), truncate(e.LastFailure)
	if w.Observer != nil {
		if err := w.Observer.OnEvent(login, id, e); err != nil {
			return err
		}
	}
	w.eventSeq++
	key := binary.BigEndian.AppendUint64(eventKey(login, id), uint64(w.CommandID))
	return w.Tx.Set(binary.BigEndian.AppendUint16(key, w.eventSeq), encodeEvent(&e))
}

// DeleteAccount takes the history from an account that is being removed: from now on nobody finds
// it, and Expire drops its rows.
func (w *Writer) DeleteAccount(login mail.Login) error {
	if found, err := kv.Any(w.Tx, kv.Prefix(accountKey(login))); !found {
		return err
	}
	return w.Tx.Set(tombstoneKey(login), appendID(nil, w.LastID))
}

// Bounds of a Note.
const (
	MaxAttempts   = 500
	MaxAttemptAge = 2 * 60 * 1_000_000 // µs; what is said to be older is taken for that
)

// RecordRefusals writes down refused attempts that a node has gathered, the oldest first.
type RecordRefusals struct {
	Attempts []Attempt `cbor:"1,keyasint"`
}

// MinProtocol is the level of builds that know all of it: see cluster/machine/protocol_versions.go.
func (c RecordRefusals) MinProtocol() int {
	for i := range c.Attempts {
		if c.Attempts[i].Outbound {
			return 6
		}
	}
	return 4
}

// InboundOnly is c without what customers have sent.
func (c RecordRefusals) InboundOnly() (out RecordRefusals) {
	for _, a := range c.Attempts {
		if !a.Outbound {
			out.Attempts = append(out.Attempts, a)
		}
	}
	return out
}

// Check says what is impossible about c.
func (c *RecordRefusals) Check() error {
	if len(c.Attempts) > MaxAttempts {
		return mail.Fail(mail.Invalid, fmt.Sprintf("too many attempts in one command: %d (limit %d)", len(c.Attempts), MaxAttempts))
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		switch {
		case !a.Verdict.IsRefusal():
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d was accepted (%s), and must be recorded with its message", i, a.Verdict))
		case len(a.To) > MaxRecipients:
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d names %d recipients; at most %d", i, len(a.To), MaxRecipients))
		case strings.ContainsRune(string(a.Login), 0):
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d has the invalid login %q", i, a.Login))
		}
	}
	return nil
}

// RecordRefusals writes c down; id is one that no message has.
func (w *Writer) RecordRefusals(id mail.ID, c RecordRefusals) error {
	if err := c.Check(); err != nil {
		return err
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		age := mail.Time(min(max(a.Age, 0), MaxAttemptAge))
		attemptID := AttemptID{ID: id, Seq: uint16(len(c.Attempts) - i)} // the newest stands first
		if err := w.put(attemptID, a, w.Now-min(age, w.Now)); err != nil {
			return err
		}
	}
	return nil
}
