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

	// Step is the command's place in the log, in the form of an ID: two events of one message
	// may have the same time. No message of an earlier entry has a greater ID.
	Step mail.ID
	Last mail.ID // the newest that was given before this command, which may be one of several in an entry
	n    uint16  // events of this command
	drew bool    // a sheet, or had nothing to write one of

	Listener Listener // nil: nobody listens
}

// Listener hears what is written down, in the same command. It gets values, so that nothing moves to the heap for
// the sake of one that is not there.
type Listener interface {
	Attempted(p Place, a Attempt, at mail.Time) error
	Passed(login mail.Login, id mail.ID, e Event) error
}

// Arrived writes down an attempt that the spool has accepted as a message, or has refused:
// id is then one that no message has.
func (w *Writer) Arrived(id mail.ID, a *Attempt) error {
	return w.put(Place{ID: id}, a, w.Now)
}

func (w *Writer) put(p Place, a *Attempt, at mail.Time) error {
	a.Helo, a.Reason, a.Reply = clip(a.Helo), clip(a.Reason), clip(a.Reply)
	if err := w.Tx.Set(attemptKey(a.Login, p), encode(a, at)); err != nil {
		return err
	}
	if w.Listener != nil {
		if err := w.Listener.Attempted(p, *a, at); err != nil {
			return err
		}
	}
	if err := w.Tx.Set(listKey(a.Login, p), nil); err != nil || w.drew || !due(p) {
		return err
	}
	w.drew = true
	// No mail is kept out because old rows are damaged on this disk. Other replicas have one more
	// sheet then, and this one is to be replaced anyhow.
	if err := w.sheet(p.ID); !kv.IsDamage(err) {
		return err
	}
	return nil
}

// Left writes down what became of a message that had Arrived, or of some of its recipients.
func (w *Writer) Left(login mail.Login, id mail.ID, e Event) error {
	e.At, e.By, e.Words, e.Why = w.Now, clip(e.By), clip(e.Words), clip(e.Why)
	if w.Listener != nil {
		if err := w.Listener.Passed(login, id, e); err != nil {
			return err
		}
	}
	w.n++
	key := binary.BigEndian.AppendUint64(eventKey(login, id), uint64(w.Step))
	return w.Tx.Set(binary.BigEndian.AppendUint16(key, w.n), encodeEvent(&e))
}

// Forget takes the history from an account that is being removed: from now on nobody finds
// it, and Expire drops its rows.
func (w *Writer) Forget(login mail.Login) error {
	if found, err := kv.Any(w.Tx, kv.Prefix(accountKey(login))); !found {
		return err
	}
	return w.Tx.Set(goneKey(login), appendID(nil, w.Last))
}

// Bounds of a Note.
const (
	MaxAttempts = 500
	MaxAgo      = 2 * 60 * 1_000_000 // µs; what is said to be older is taken for that
)

// Note writes down refused attempts that a node has gathered, the oldest first.
type Note struct {
	Attempts []Attempt `cbor:"1,keyasint"`
}

// Since is the level of builds that know all of it: see cluster/machine/levels.go.
func (c Note) Since() int {
	for i := range c.Attempts {
		if c.Attempts[i].Sent {
			return 6
		}
	}
	return 4
}

// Received is c without what customers have sent.
func (c Note) Received() (out Note) {
	for _, a := range c.Attempts {
		if !a.Sent {
			out.Attempts = append(out.Attempts, a)
		}
	}
	return out
}

// Check says what is impossible about c.
func (c *Note) Check() error {
	if len(c.Attempts) > MaxAttempts {
		return mail.Fail(mail.Invalid, fmt.Sprintf("too many attempts in one command: %d (limit %d)", len(c.Attempts), MaxAttempts))
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		switch {
		case !a.Verdict.Refused():
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d was accepted (%s), and must be recorded with its message", i, a.Verdict))
		case len(a.To) > MaxNamed:
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d names %d recipients; at most %d", i, len(a.To), MaxNamed))
		case strings.ContainsRune(string(a.Login), 0):
			return mail.Fail(mail.Invalid, fmt.Sprintf("attempt %d has the invalid login %q", i, a.Login))
		}
	}
	return nil
}

// Note writes c down; id is one that no message has.
func (w *Writer) Note(id mail.ID, c Note) error {
	if err := c.Check(); err != nil {
		return err
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		ago := mail.Time(min(max(a.Ago, 0), MaxAgo))
		p := Place{ID: id, N: uint16(len(c.Attempts) - i)} // the newest stands first
		if err := w.put(p, a, w.Now-min(ago, w.Now)); err != nil {
			return err
		}
	}
	return nil
}
