// Package catalog is the replicated state of MailMirror: each domain's [Mirror], each encrypted [Copy] and its
// expiry, and each [RevokedKey] that nodes must destroy. [Reader] reads the records, which are not sufficient to
// decrypt a copy.
//
// Like package spool, it is deterministic.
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

// Mirror limits.
const (
	FreeRetention = 2 * time.Hour // retention that is free of charge
	MinRetention  = time.Hour
	MaxRetention  = 366 * 24 * time.Hour
	MaxCopies     = 500_000
	MaxAttached   = 8 // copies attached to one message's command; each takes one of the command's IDs
)

// KeyID identifies a mirror's key, which changes with the password. It is random and never 0.
type KeyID uint64

// KeyRef identifies a key and its account.
type KeyRef struct {
	Login mail.Login `cbor:"1,keyasint"`
	Key   KeyID      `cbor:"2,keyasint"`
}

// Key is the part of a mirror's key material that may be stored in the Raft log.
type Key struct {
	ID      KeyID  `cbor:"1,keyasint"`
	Public  string `cbor:"2,keyasint"` // an age recipient
	Wrapped []byte `cbor:"3,keyasint"` // private key, encrypted with the password and a salt kept outside the log
}

// Mirror is the mirror configuration of one domain.
type Mirror struct {
	Login  mail.Login  `cbor:"-"`
	Domain mail.Domain `cbor:"-"`

	Retention time.Duration `cbor:"1,keyasint"` // how long new copies are kept
	Key       Key           `cbor:"2,keyasint"`
	Since     mail.Time     `cbor:"3,keyasint"` // when Key was set
}

// Ref returns the reference to the mirror's current key.
func (m *Mirror) Ref() KeyRef { return KeyRef{m.Login, m.Key.ID} }

// State holds the counters and resend status of a mirror. It is deleted when the key is revoked.
type State struct {
	Copies int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"`

	Missed     int64     `cbor:"3,keyasint,omitempty"` // messages accepted without a copy
	LastMissed mail.Time `cbor:"4,keyasint,omitempty"`

	PasswordAttempts int       `cbor:"5,keyasint,omitempty"` // attempts since AttemptsSince; a correct password resets it
	AttemptsSince    mail.Time `cbor:"6,keyasint,omitempty"`

	Resend *ResendStatus `cbor:"7,keyasint,omitempty"` // latest resend job
}

// Reader reads mirror records from the state store. It returns mail.Broken for a record that cannot be decoded.
type Reader struct{ R kv.Reader }

// Mirror returns the mirror of an account's domain, or nil if there is none.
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

// Mirrors iterates over the mirrors of an account, or of all accounts if login is empty. If after is not nil, it
// starts at the following mirror. It skips an undecodable record and sets *err.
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

// State returns the state for a key. An undecodable record counts as the zero State, so that it does not block
// mail.
func (r Reader) State(ref KeyRef) (s State, err error) {
	return stateTable.GetOrZero(r.R, ref.recordKey(statePrefix))
}

func putState(tx kv.Tx, ref KeyRef, s *State) error {
	return tx.Set(ref.recordKey(statePrefix), kv.Encode(s))
}

func accountPrefix(prefix string, login mail.Login) []byte {
	return append(append([]byte(prefix), login...), 0)
}

// scanPrefix is like accountPrefix, but covers all accounts if login is empty.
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

// cutRef decodes a KeyRef from the start of b, a record key without its prefix.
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

// firstKeys returns up to limit keys from the start of a range, so that the caller can modify the records after the
// scan.
func firstKeys(r kv.Reader, keys kv.Range, limit int) ([][]byte, error) {
	if limit <= 0 {
		return nil, nil
	}
	return kv.Keys(r, keys, limit)
}

func errDamaged(what string, err error) error {
	return &mail.Error{Op: "mirror", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}
