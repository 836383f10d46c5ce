// Package findings remembers what is wrong in the DNS of customers' domains, and decides who is told what.
//
// Its rows:
//
//	dns/<login>\0<domain>  Watch: the account's
//	dnsg                   Gate: a hint
//	dnsr                   Round: a hint
//
// One that does not decode is as good as none: the next look makes it anew.
package findings

import (
	"bytes"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	allRows   = "dns"
	watchRows = "dns/"
	gateKey   = "dnsg"
	roundKey  = "dnsr"
)

// maxRow bounds a Watch, in bytes. Whoever looks cuts what he finds, so that none comes near it.
const maxRow = 256 << 10

// Key names a Watch.
type Key struct {
	Login  mail.Login
	Domain mail.Domain
}

func (k Key) bytes() []byte { return []byte(watchRows + string(k.Login) + "\x00" + string(k.Domain)) }

// Key is that of a row.
func (w *Watch) Key() Key { return Key{w.Login, w.Domain} }

// Reader reads the rows.
type Reader struct{ R kv.Reader }

// These tables treat a damaged record as absent.
var (
	watchTable = kv.Table[Watch]{Prefix: watchRows}
	gateTable  = kv.Table[Gate]{Prefix: gateKey}
	roundTable = kv.Table[Round]{Prefix: roundKey}
)

// Watch reads what is known of a domain; where that is nothing, it is Empty.
func (r Reader) Watch(k Key) (Watch, error) {
	w, err := watchTable.GetOrZero(r.R, k.bytes())
	w.Login, w.Domain = k.Login, k.Domain
	return w, err
}

// Watches gives the rows after a key, in order of login and domain; with a login, those of that account alone.
func (r Reader) Watches(login mail.Login, after Key, err *error) iter.Seq[Watch] {
	return func(yield func(Watch) bool) {
		prefix := []byte(watchRows)
		if login != "" {
			prefix = Key{Login: login}.bytes()
		}
		lower, upper := append(after.bytes(), 0), kv.PrefixEnd(prefix)
		if bytes.Compare(lower, prefix) < 0 {
			lower = prefix
		}
		if bytes.Compare(lower, upper) >= 0 {
			return
		}
		watchTable.Scan(r.R, kv.Range{From: lower, To: upper}, err)(yield)
	}
}

// Note writes what a look has made of a row, if that is still the one that was read: so of two leaders who
// have found the same, one writes the letter.
type Note struct {
	Watch   Watch  `cbor:"1,keyasint"` // Written is as it was read
	Letter  Letter `cbor:"2,keyasint,omitempty"`
	Counted bool   `cbor:"3,keyasint,omitempty"` // the letter's Fate
}

// Apply does it. his: the domain is the account's. mail.Conflict: the row or the domain has changed.
func (c Note) Apply(tx kv.Tx, now mail.Time, his bool) error {
	w := c.Watch
	was, err := Reader{tx}.Watch(w.Key())
	if err != nil {
		return err
	}
	if was.Written != w.Written || his && c.Letter == Removal || !his && !w.Empty() {
		return mail.Fail(mail.Conflict, fmt.Sprintf("domain %s of account %s has changed since it was checked", w.Domain, w.Login))
	}
	if c.Counted {
		if err := count(tx, now); err != nil {
			return err
		}
	}
	if w.Empty() {
		return Leave(tx, w.Key())
	}
	w.Written = max(now, was.Written+1)
	row := kv.Encode(w)
	if len(row) > maxRow {
		return mail.Fail(mail.Limit, fmt.Sprintf("the DNS findings for %s are too large: %d bytes (limit %d)", w.Domain, len(row), maxRow))
	}
	return tx.Set(w.Key().bytes(), row)
}

// Remove notes that a domain was taken from an account, so that its owner is told. added and pushed are as in Watch.
func Remove(tx kv.Tx, now mail.Time, k Key, added mail.Time, pushed bool) error {
	was, err := Reader{tx}.Watch(k)
	if err != nil {
		return err
	}
	return watchTable.Put(tx, k.bytes(), Watch{Login: k.Login, Domain: k.Domain, Written: max(now, was.Written+1), Added: added, Removed: now, Pushed: pushed})
}

// Leave forgets a domain.
func Leave(tx kv.Tx, k Key) error { return tx.Delete(k.bytes()) }

// Forget removes the rows of an account. It has no domains by then, so they are those of removals.
func Forget(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, Key{Login: login}.bytes())
}

// Round is how far the way through all domains has come. The next leader goes on from there.
type Round struct {
	Began   mail.Time   `cbor:"1,keyasint,omitempty"` // 0: one is to begin
	Domains int         `cbor:"2,keyasint,omitempty"` // that there were then
	Looked  int         `cbor:"3,keyasint,omitempty"`
	After   mail.Domain `cbor:"4,keyasint,omitempty"` // the last of these
	Done    bool        `cbor:"5,keyasint,omitempty"`
	Ended   mail.Time   `cbor:"6,keyasint,omitempty"` // when the last one was done; 0: none has ever been
}

// Round reads it.
func (r Reader) Round() (Round, error) { return roundTable.GetOrZero(r.R, []byte(roundKey)) }

// Advance is a step of a round.
type Advance struct {
	From Round `cbor:"1,keyasint"`
	To   Round `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Advance) NoResult() {}

// Apply does it. mail.Conflict: the round is elsewhere by now.
func (c Advance) Apply(tx kv.Tx) error {
	was, err := Reader{tx}.Round()
	if err != nil {
		return err
	}
	if was != c.From {
		return mail.Fail(mail.Conflict, "another check of all domains has started")
	}
	return roundTable.Put(tx, []byte(roundKey), c.To)
}
