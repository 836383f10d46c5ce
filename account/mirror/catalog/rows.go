// Package catalog has what all nodes know of MailMirror: which domains have one, their encrypted
// copies and until when, and which keys are to be destroyed. Nothing in it opens a copy.
//
// It is pure, as package spool is.
package catalog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows. Numbers are big-endian, so that keys sort as they do.
//
//	mirm/<login>\0<domain>            Mirror
//	mirr/<login>\0<domain>            Mirror of a removed domain: see removed.go
//	mirs/<login>\0<key>               State
//	mirc/<login>\0<key><time><body>   Copy; its text is a body of package spool/body
//	mird/<login>\0<key>               Doomed; it stays when its account leaves
//	miru/<login>\0<month><domain>     Usage; likewise
//	mirx/<time><key of a row>         nothing: copies and usage by their end
const (
	mirrorRows = "mirm/"
	stateRows  = "mirs/"
	copyRows   = "mirc/"
	doomedRows = "mird/"
	usageRows  = "miru/"
	endRows    = "mirx/"
)

// Bounds of a mirror.
const (
	Free      = 2 * time.Hour // is kept for nothing
	MinKeep   = time.Hour
	MaxKeep   = 366 * 24 * time.Hour
	MaxCopies = 500_000
)

// KeyID names the key of one mirror for the time of one password. It is drawn by chance, and never 0.
type KeyID uint64

// Ref names a key, and whose it is.
type Ref struct {
	Login mail.Login `cbor:"1,keyasint"`
	Key   KeyID      `cbor:"2,keyasint"`
}

// Key is what the log may know of one.
type Key struct {
	ID      KeyID  `cbor:"1,keyasint"`
	Public  string `cbor:"2,keyasint"` // an age recipient
	Wrapped []byte `cbor:"3,keyasint"` // the private half, behind the password and the part outside the log
}

// Mirror is that of a domain.
type Mirror struct {
	Login  mail.Login  `cbor:"-"`
	Domain mail.Domain `cbor:"-"`

	Keep  time.Duration `cbor:"1,keyasint"` // new mail is kept so long
	Key   Key           `cbor:"2,keyasint"`
	Since mail.Time     `cbor:"3,keyasint"` // it has this key
}

// Ref names its key.
func (m *Mirror) Ref() Ref { return Ref{m.Login, m.Key.ID} }

// State is what changes with a mirror's mail. It goes with the key.
type State struct {
	Copies int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"`

	Missed     int64     `cbor:"3,keyasint,omitempty"` // messages that were taken without a copy
	LastMissed mail.Time `cbor:"4,keyasint,omitempty"`

	Tries      int       `cbor:"5,keyasint,omitempty"` // of the password, none known to be right
	TriesSince mail.Time `cbor:"6,keyasint,omitempty"`

	Sending *Sending `cbor:"7,keyasint,omitempty"` // the last one
}

// Reader reads these rows. One that does not decode is an error of Kind Broken.
type Reader struct{ R kv.Reader }

// Mirror is that of an account's domain; nil: it has none.
func (r Reader) Mirror(login mail.Login, domain mail.Domain) (*Mirror, error) {
	key := mirrorKey(login, domain)
	v, err := r.R.Get(key)
	if err != nil || v == nil {
		return nil, err
	}
	return decodeMirror(key, v)
}

func decodeMirror(key, v []byte) (*Mirror, error) {
	login, domain, _ := bytes.Cut(key[len(mirrorRows):], []byte{0})
	m := &Mirror{Login: mail.Login(login), Domain: mail.Domain(domain)}
	if err := kv.Decode(v, m); err != nil {
		return nil, broken("the mirror of "+string(domain), err)
	}
	return m, nil
}

// Mirrors gives those of an account, or of all, behind one; nil: from the first on. One that does
// not decode is passed over, and *err says so.
func (r Reader) Mirrors(of mail.Login, after *Mirror, err *error) iter.Seq[Mirror] {
	return func(yield func(Mirror) bool) {
		prefix := ofAll(mirrorRows, of)
		from := prefix
		if after != nil {
			from = append(mirrorKey(after.Login, after.Domain), 0)
		}
		for k, v := range r.R.Scan(from, kv.PrefixEnd(prefix), err) {
			if m, derr := decodeMirror(k, v); derr != nil {
				*err = derr
			} else if !yield(*m) {
				return
			}
		}
	}
}

// Any reports whether some domain has a mirror, active or retained.
func (r Reader) Any() (some bool, err error) {
	if some, err = kv.Any(r.R, kv.Prefix(mirrorRows)); some || err != nil {
		return some, err
	}
	return r.anyRetained()
}

// stateTable treats a damaged record as absent.
var stateTable = kv.Table[State]{Prefix: stateRows}

// State is that of a key. One that does not decode counts from the beginning: no mail waits for that.
func (r Reader) State(of Ref) (s State, err error) {
	return stateTable.GetOrZero(r.R, of.row(stateRows))
}

func putState(tx kv.Tx, of Ref, s *State) error { return tx.Set(of.row(stateRows), kv.Encode(s)) }

func ofAccount(rows string, login mail.Login) []byte {
	return append(append([]byte(rows), login...), 0)
}

// ofAll is ofAccount, or all these rows where none is named.
func ofAll(rows string, login mail.Login) []byte {
	if login == "" {
		return []byte(rows)
	}
	return ofAccount(rows, login)
}

func mirrorKey(login mail.Login, domain mail.Domain) []byte {
	return append(ofAccount(mirrorRows, login), domain...)
}

func (r Ref) row(rows string) []byte { return u64(ofAccount(rows, r.Login), uint64(r.Key)) }

// cutRef takes a Ref off the front of a key's rest.
func cutRef(b []byte) (r Ref, rest []byte, ok bool) {
	login, rest, ok := bytes.Cut(b, []byte{0})
	if !ok || len(rest) < 8 {
		return r, nil, false
	}
	return Ref{mail.Login(login), KeyID(binary.BigEndian.Uint64(rest))}, rest[8:], true
}

func endKey(at mail.Time, row []byte) []byte { return append(u64([]byte(endRows), uint64(at)), row...) }

func u64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

// keysOf gives the first keys of a range, so that their rows can be changed.
func keysOf(r kv.Reader, keys kv.Range, most int) ([][]byte, error) {
	if most <= 0 {
		return nil, nil
	}
	return kv.Keys(r, keys, most)
}

func broken(what string, err error) error {
	return &mail.Error{Op: "mirror", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

// undecodable reports damage that is the same on all replicas.
func undecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }
