// Package keyring keeps the secrets that a cluster makes for itself, each with a number. The newest one
// is used; what older ones have made is known for as long as they stay.
package keyring

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of keys.
const (
	Most      = 24 // in a ring
	MinSecret = 16 // bytes
	MaxSecret = 64
	Renewed   = 90 * 24 * time.Hour // after this the newest one is old
)

// Key is one of them.
type Key struct {
	Number uint32    `cbor:"-"`
	Secret []byte    `cbor:"1,keyasint"`
	Since  mail.Time `cbor:"2,keyasint"`
}

// Put adds a key, which is used from now on.
type Put struct {
	Secret []byte `cbor:"1,keyasint"` // drawn by whoever proposes it
	After  uint32 `cbor:"2,keyasint"` // the newest number that he knows; there must be no newer
}

// Ring is one kind of keys. Its rows are Rows and the number, big-endian.
type Ring struct {
	Rows string
	Life time.Duration // of what a key has made: so long it stays once there is a newer one; 0: as long as there is room
}

// Put adds a key, gives it its number, and drops those that nobody needs any more.
func (g Ring) Put(tx kv.Tx, now mail.Time, c Put) (uint32, error) {
	if len(c.Secret) < MinSecret || len(c.Secret) > MaxSecret {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("the key has %d bytes; expected %d to %d", len(c.Secret), MinSecret, MaxSecret))
	}
	keys, err := g.Keys(tx)
	if err != nil {
		return 0, err
	}
	number := uint32(1)
	if len(keys) > 0 {
		number = keys[0].Number + 1
	}
	if c.After != number-1 {
		return 0, mail.Fail(mail.Conflict, fmt.Sprintf("there is a newer key than number %d", c.After))
	}
	replaced := now // when the next one came
	for i, old := range keys {
		if i >= Most-1 || g.Life > 0 && now.Sub(replaced) > g.Life {
			if err := tx.Delete(g.row(old.Number)); err != nil {
				return 0, err
			}
		}
		replaced = old.Since
	}
	return number, tx.Set(g.row(number), kv.Encode(Key{Secret: c.Secret, Since: now}))
}

func (g Ring) row(n uint32) []byte { return binary.BigEndian.AppendUint32([]byte(g.Rows), n) }

// Keys gives all of them, the newest first. One that does not decode has no Secret.
func (g Ring) Keys(r kv.Reader) ([]Key, error) {
	var out []Key
	var err error
	prefix := []byte(g.Rows)
	for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if len(k) != len(prefix)+4 {
			continue
		}
		key := Key{Number: binary.BigEndian.Uint32(k[len(prefix):])}
		if kv.Decode(v, &key) != nil {
			key.Secret = nil
		}
		out = append(out, key)
	}
	slices.Reverse(out)
	return out, err
}

// Next gives what a new key follows, and whether one is wanted.
func Next(keys []Key, now mail.Time) (after uint32, due bool) {
	if len(keys) == 0 {
		return 0, true
	}
	return keys[0].Number, len(keys[0].Secret) < MinSecret || now.Sub(keys[0].Since) > Renewed
}
