package port25

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func key[S ~string](prefix string, rest S) []byte { return append([]byte(prefix), rest...) }

func accountPrefix(prefix string, login mail.Login) []byte { return append(key(prefix, login), 0) }

func caseNotesPrefix(login mail.Login, number int) []byte {
	return binary.BigEndian.AppendUint32(accountPrefix(notePrefix, login), uint32(number))
}

func transcriptKey(login mail.Login, a netip.Addr) []byte {
	return a.AppendTo(accountPrefix(transcriptPrefix, login))
}

// Reader reads port 25 records from the state store. Its methods return disk errors, or mail.Broken for a record
// that cannot be decoded.
type Reader struct{ R kv.Reader }

// Record returns an account's record, which is empty if none is stored. It returns mail.NotFound if the account
// does not exist.
func (r Reader) Record(login mail.Login) (*Record, error) {
	rec, _, err := r.read(login)
	return rec, err
}

func (r Reader) read(login mail.Login) (rec *Record, stored bool, err error) {
	a, err := directory.Reader{R: r.R}.Account(login)
	if err != nil {
		return nil, false, err
	}
	if a == nil {
		return nil, false, mail.Failf(mail.NotFound, "there is no account %s", login)
	}
	value, err := r.R.Get(key(recordPrefix, login))
	if err != nil {
		return nil, false, err
	}
	rec = &Record{}
	if value != nil {
		if err := kv.Decode(value, rec); err != nil {
			return nil, false, &mail.Error{Op: "port25", Kind: mail.Broken, Err: fmt.Errorf(
				"the port 25 record of account %s is %w (%v); "+
					"\"bsmtpd port25 close %[1]s 1 --force --reason TEXT\" resets it and discards its cases and exceptions", login, errDamaged, err)}
		}
	}
	if stored = value != nil && rec.AccountCreated == a.Created; !stored {
		rec = &Record{AccountCreated: a.Created}
	}
	rec.Login, rec.Dialup, rec.ADSL = login, isDialup(a), a.Access == directory.AccessADSL
	return rec, stored, nil
}

func isDialup(a *directory.Account) bool {
	return a.Access == directory.AccessDialup || a.Access == directory.AccessISDN
}

var errDamaged = errors.New("damaged")

// Records iterates over the stored records after the given login. It skips undecodable ones and sets *err at the
// end.
func (r Reader) Records(after mail.Login, err *error) iter.Seq[*Record] {
	return r.scanRecords(recordPrefix, after, err)
}

// ActiveRecords is like Records, but yields only records with an undecided request, an open case, an active test, a
// pending notice or a filter change.
func (r Reader) ActiveRecords(after mail.Login, err *error) iter.Seq[*Record] {
	return r.scanRecords(activePrefix, after, err)
}

func (r Reader) scanRecords(prefix string, after mail.Login, errp *error) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		var lastErr error
		for k := range r.R.Scan(accountPrefix(prefix, after), kv.PrefixEnd([]byte(prefix)), errp) {
			rec, stored, err := r.read(mail.Login(k[len(prefix):]))
			if err != nil && mail.KindOf(err) != mail.NotFound {
				lastErr = err
			}
			if stored && !yield(rec) {
				break
			}
		}
		if *errp == nil {
			*errp = lastErr
		}
	}
}

// Notes returns the notes of a case, oldest first.
func (r Reader) Notes(login mail.Login, number int) (notes []Note, err error) {
	prefix := caseNotesPrefix(login, number)
	for _, value := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var n Note
		if kv.Decode(value, &n) != nil {
			n = Note{Kind: NoteProviderComment, By: SystemActor, Text: "(this note is damaged)"}
		}
		notes = append(notes, n)
	}
	return notes, err
}

// Transcript returns the SMTP transcript of t, the latest test of its address. It returns nil if the transcript is
// missing or corrupt.
func (r Reader) Transcript(login mail.Login, t *RelayTest) ([]TranscriptLine, error) {
	value, err := r.R.Get(transcriptKey(login, t.Address))
	var lines []TranscriptLine
	if err != nil || value == nil || kv.Decode(value, &lines) != nil {
		return nil, err
	}
	for i := range lines {
		lines[i].ShouldReject = t.RelayedForm != 0 && lines[i].ReplyToForm == t.RelayedForm
	}
	return lines, nil
}

func (e *editor) write() error {
	if err := e.tx.Set(key(recordPrefix, e.Login), kv.Encode(e.Record)); err != nil {
		return err
	}
	if e.HasOpenItems() || len(e.PendingNotices) > 0 || e.Filter.Since != 0 || find(e.Tests, (*RelayTest).IsActive) != nil {
		return e.tx.Set(key(activePrefix, e.Login), []byte{1})
	}
	return e.tx.Delete(key(activePrefix, e.Login))
}

// indexClosure updates the index of closed lines. It must precede syncFilter, which overwrites the previous state.
func (e *editor) indexClosure() error {
	switch closed := e.IsLineClosed(); {
	case closed == e.Filter.Disconnect:
		return nil
	case closed:
		return e.tx.Set(key(closedPrefix, e.Login), []byte{1})
	}
	return e.tx.Delete(key(closedPrefix, e.Login))
}

// HasOpenItems reports whether the record has an undecided request or an open case.
func (rec *Record) HasOpenItems() bool {
	return find(rec.Exceptions, func(x *Exception) bool { return x.State == Requested }) != nil || find(rec.Cases, (*Case).IsOpen) != nil
}

// DeleteAccount deletes all port 25 data of an account.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	value, err := tx.Get(key(recordPrefix, login))
	if err != nil || value == nil {
		return err
	}
	var rec Record
	if kv.Decode(value, &rec) == nil { // otherwise harmless token entries remain
		for i := range rec.Tests {
			err = errors.Join(err, rec.Tests[i].revokeToken(tx))
		}
		for i := range rec.Cases {
			err = errors.Join(err, rec.Cases[i].revokeReplyAddress(tx))
		}
	}
	return errors.Join(err, kv.DeletePrefix(tx, accountPrefix(notePrefix, login)), kv.DeletePrefix(tx, accountPrefix(transcriptPrefix, login)),
		tx.Delete(key(activePrefix, login)), tx.Delete(key(closedPrefix, login)), tx.Delete(key(recordPrefix, login)))
}
