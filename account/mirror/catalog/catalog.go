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
//	mirr/<login>\0<domain>            Mirror of a removed domain: see retained.go
//	mirs/<login>\0<key>               State
//	mirc/<login>\0<key><time><body>   Copy; its text is a body of package spool/body
//	mird/<login>\0<key>               Doomed; it stays when its account leaves
//	miru/<login>\0<month><domain>     Usage; likewise
//	mirx/<time><key of a row>         nothing: copies and usage by their end
const (
	mirrorPrefix  = "mirm/"
	statePrefix   = "mirs/"
	copyPrefix    = "mirc/"
	revokedPrefix = "mird/"
	usagePrefix   = "miru/"
	expiryPrefix  = "mirx/"
)

// Bounds of a mirror.
const (
	FreeRetention = 2 * time.Hour // is kept for nothing
	MinRetention  = time.Hour
	MaxRetention  = 366 * 24 * time.Hour
	MaxCopies     = 500_000
)

// KeyID names the key of one mirror for the time of one password. It is drawn by chance, and never 0.
type KeyID uint64

// KeyRef names a key, and whose it is.
type KeyRef struct {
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

	Retention time.Duration `cbor:"1,keyasint"` // new mail is kept so long
	Key       Key           `cbor:"2,keyasint"`
	Since     mail.Time     `cbor:"3,keyasint"` // it has this key
}

// Ref names its key.
func (m *Mirror) Ref() KeyRef { return KeyRef{m.Login, m.Key.ID} }

// State is what changes with a mirror's mail. It goes with the key.
type State struct {
	Copies int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"`

	Missed     int64     `cbor:"3,keyasint,omitempty"` // messages that were taken without a copy
	LastMissed mail.Time `cbor:"4,keyasint,omitempty"`

	PasswordAttempts int       `cbor:"5,keyasint,omitempty"` // of the password, none known to be right
	AttemptsSince    mail.Time `cbor:"6,keyasint,omitempty"`

	Resend *ResendStatus `cbor:"7,keyasint,omitempty"` // the last one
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
	login, domain, _ := bytes.Cut(key[len(mirrorPrefix):], []byte{0})
	m := &Mirror{Login: mail.Login(login), Domain: mail.Domain(domain)}
	if err := kv.Decode(v, m); err != nil {
		return nil, errDamaged("the mirror of "+string(domain), err)
	}
	return m, nil
}

// Mirrors gives those of an account, or of all, behind one; nil: from the first on. One that does
// not decode is passed over, and *err says so.
func (r Reader) Mirrors(login mail.Login, after *Mirror, err *error) iter.Seq[Mirror] {
	return func(yield func(Mirror) bool) {
		prefix := scanPrefix(mirrorPrefix, login)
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

// HasMirrors reports whether some domain has a mirror, active or retained.
func (r Reader) HasMirrors() (found bool, err error) {
	if found, err = kv.Any(r.R, kv.Prefix(mirrorPrefix)); found || err != nil {
		return found, err
	}
	return r.hasRetained()
}

// stateTable treats a damaged record as absent.
var stateTable = kv.Table[State]{Prefix: statePrefix}

// State is that of a key. One that does not decode counts from the beginning: no mail waits for that.
func (r Reader) State(ref KeyRef) (s State, err error) {
	return stateTable.GetOrZero(r.R, ref.recordKey(statePrefix))
}

func putState(tx kv.Tx, ref KeyRef, s *State) error {
	return tx.Set(ref.recordKey(statePrefix), kv.Encode(s))
}

func accountPrefix(prefix string, login mail.Login) []byte {
	return append(append([]byte(prefix), login...), 0)
}

// scanPrefix is accountPrefix, or all these rows where none is named.
func scanPrefix(prefix string, login mail.Login) []byte {
	if login == "" {
		return []byte(prefix)
	}
	return accountPrefix(prefix, login)
}

func mirrorKey(login mail.Login, domain mail.Domain) []byte {
	return append(accountPrefix(mirrorPrefix, login), domain...)
}

func (r KeyRef) recordKey(prefix string) []byte {
	return appendUint64(accountPrefix(prefix, r.Login), uint64(r.Key))
}

// cutRef takes a Ref off the front of a key's rest.
func cutRef(b []byte) (r KeyRef, rest []byte, ok bool) {
	login, rest, ok := bytes.Cut(b, []byte{0})
	if !ok || len(rest) < 8 {
		return r, nil, false
	}
	return KeyRef{mail.Login(login), KeyID(binary.BigEndian.Uint64(rest))}, rest[8:], true
}

func expiryKey(at mail.Time, recordKey []byte) []byte {
	return append(appendUint64([]byte(expiryPrefix), uint64(at)), recordKey...)
}

func appendUint64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

// firstKeys gives the first keys of a range, so that their rows can be changed.
func firstKeys(r kv.Reader, keys kv.Range, limit int) ([][]byte, error) {
	if limit <= 0 {
		return nil, nil
	}
	return kv.Keys(r, keys, limit)
}

func errDamaged(what string, err error) error {
	return &mail.Error{Op: "mirror", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

// isUndecodable reports damage that is the same on all replicas.
func isUndecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }
