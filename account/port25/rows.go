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

// The rows of this package.
//
//	accD/<login>                    Dossier
//	accN/<login>\0<case><number>    Note of a case; both numbers have four bytes
//	accT/<login>\0<address>         the lines of the latest Trial
//	accB/<login>                    1: the dossier is busy, an index
//	accK/<token>                    login: whose Trial has the token, an index
//	accX/                           usual: how long the export was, a hint
const (
	dossierRows  = "accD/"
	noteRows     = "accN/"
	dialogueRows = "accT/"
	busyRows     = "accB/"
	tokenRows    = "accK/"
	usualRow     = "accX/"
)

func key[S ~string](rows string, rest S) []byte { return append([]byte(rows), rest...) }

func ofAccount(rows string, login mail.Login) []byte { return append(key(rows, login), 0) }

func notesOf(login mail.Login, number int) []byte {
	return binary.BigEndian.AppendUint32(ofAccount(noteRows, login), uint32(number))
}

func dialogueKey(login mail.Login, a netip.Addr) []byte {
	return a.AppendTo(ofAccount(dialogueRows, login))
}

// Reader reads the rows. Errors are those of the disk, or mail.Broken for a row that does not decode.
type Reader struct{ R kv.Reader }

// Dossier reads an account's, which is empty if nothing ever happened. mail.NotFound: there is no such account.
func (r Reader) Dossier(login mail.Login) (*Dossier, error) {
	d, _, err := r.read(login)
	return d, err
}

func (r Reader) read(login mail.Login) (d *Dossier, stored bool, err error) {
	a, err := directory.Reader{R: r.R}.Account(login)
	if err != nil {
		return nil, false, err
	}
	if a == nil {
		return nil, false, mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
	}
	row, err := r.R.Get(key(dossierRows, login))
	if err != nil {
		return nil, false, err
	}
	d = &Dossier{}
	if row != nil {
		if err := kv.Decode(row, d); err != nil {
			return nil, false, &mail.Error{Op: "port25", Kind: mail.Broken, Err: fmt.Errorf(
				"the port 25 record of account %s is %w (%v); "+
					"\"bsmtpd port25 close %[1]s 1 --force --reason TEXT\" resets it and discards its cases and exceptions", login, errDamaged, err)}
		}
	}
	if stored = row != nil && d.Of == a.Created; !stored {
		d = &Dossier{Of: a.Created}
	}
	d.Login, d.Dials = login, dials(a)
	return d, stored, nil
}

func dials(a *directory.Account) bool {
	return a.Access == directory.AccessDialup || a.Access == directory.AccessISDN
}

var errDamaged = errors.New("damaged")

// Dossiers gives those that are stored, after a login. Damaged ones are left out, and *err says so at the end.
func (r Reader) Dossiers(after mail.Login, err *error) iter.Seq[*Dossier] {
	return r.named(dossierRows, after, err)
}

// Busy is the same for those in which something waits: for a person, for its time, or to be done.
func (r Reader) Busy(after mail.Login, err *error) iter.Seq[*Dossier] {
	return r.named(busyRows, after, err)
}

func (r Reader) named(rows string, after mail.Login, errp *error) iter.Seq[*Dossier] {
	return func(yield func(*Dossier) bool) {
		var failed error
		for k := range r.R.Scan(ofAccount(rows, after), kv.PrefixEnd([]byte(rows)), errp) {
			d, stored, err := r.read(mail.Login(k[len(rows):]))
			if err != nil && mail.KindOf(err) != mail.NotFound {
				failed = err
			}
			if stored && !yield(d) {
				break
			}
		}
		if *errp == nil {
			*errp = failed
		}
	}
}

// Notes reads what a case holds, the oldest first.
func (r Reader) Notes(login mail.Login, number int) (all []Note, err error) {
	prefix := notesOf(login, number)
	for _, row := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		var n Note
		if kv.Decode(row, &n) != nil {
			n = Note{Kind: Remark, By: Itself, Text: "(this note is damaged)"}
		}
		all = append(all, n)
	}
	return all, err
}

// Dialogue reads what was said in the latest trial of an address; nothing, if that row is damaged.
func (r Reader) Dialogue(login mail.Login, t *Trial) ([]Line, error) {
	row, err := r.R.Get(dialogueKey(login, t.Address))
	var lines []Line
	if err != nil || row == nil || kv.Decode(row, &lines) != nil {
		return nil, err
	}
	for i := range lines {
		lines[i].Wrong = t.Proved != 0 && lines[i].Answers == t.Proved
	}
	return lines, nil
}

func (e *edit) write() error {
	if err := e.tx.Set(key(dossierRows, e.Login), kv.Encode(e.Dossier)); err != nil {
		return err
	}
	if e.Waits() || len(e.Owed) > 0 || e.Filter.Since != 0 || find(e.Trials, (*Trial).Active) != nil {
		return e.tx.Set(key(busyRows, e.Login), []byte{1})
	}
	return e.tx.Delete(key(busyRows, e.Login))
}

// Waits reports whether a request is not decided, or a case not closed.
func (d *Dossier) Waits() bool {
	return find(d.Exceptions, func(x *Exception) bool { return x.State == Asked }) != nil || find(d.Cases, (*Case).IsOpen) != nil
}

// Forget removes all that is kept of an account.
func Forget(tx kv.Tx, login mail.Login) error {
	row, err := tx.Get(key(dossierRows, login))
	if err != nil || row == nil {
		return err
	}
	var d Dossier
	if kv.Decode(row, &d) == nil { // else the tokens stay, and lead nowhere
		for i := range d.Trials {
			err = errors.Join(err, d.Trials[i].void(tx))
		}
	}
	return errors.Join(err, kv.DeletePrefix(tx, ofAccount(noteRows, login)), kv.DeletePrefix(tx, ofAccount(dialogueRows, login)),
		tx.Delete(key(busyRows, login)), tx.Delete(key(dossierRows, login)))
}
