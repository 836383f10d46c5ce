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
	MaxKeys          = 24 // in a ring
	MinSecretBytes   = 16 // bytes
	MaxSecretBytes   = 64
	RotationInterval = 90 * 24 * time.Hour // after this the newest one is old
)

// Key is one of them.
type Key struct {
	Number  uint32    `cbor:"-"`
	Secret  []byte    `cbor:"1,keyasint"`
	Created mail.Time `cbor:"2,keyasint"`
}

// Put adds a key, which is used from now on.
type Put struct {
	Secret     []byte `cbor:"1,keyasint"` // drawn by whoever proposes it
	PrevNumber uint32 `cbor:"2,keyasint"` // the newest number that he knows; there must be no newer
}

// Ring is one kind of keys. Its rows are Rows and the number, big-endian.
type Ring struct {
	Prefix    string
	Retention time.Duration // of what a key has made: so long it stays once there is a newer one; 0: as long as there is room
}

// Put adds a key, gives it its number, and drops those that nobody needs any more.
func (ring Ring) Put(tx kv.Tx, now mail.Time, c Put) (uint32, error) {
	if len(c.Secret) < MinSecretBytes || len(c.Secret) > MaxSecretBytes {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("the key has %d bytes; expected %d to %d", len(c.Secret), MinSecretBytes, MaxSecretBytes))
	}
	keys, err := ring.Keys(tx)
	if err != nil {
		return 0, err
	}
	number := uint32(1)
	if len(keys) > 0 {
		number = keys[0].Number + 1
	}
	if c.PrevNumber != number-1 {
		return 0, mail.Fail(mail.Conflict, fmt.Sprintf("there is a newer key than number %d", c.PrevNumber))
	}
	replacedAt := now // when the next one came
	for i, old := range keys {
		if i >= MaxKeys-1 || ring.Retention > 0 && now.Sub(replacedAt) > ring.Retention {
			if err := tx.Delete(ring.recordKey(old.Number)); err != nil {
				return 0, err
			}
		}
		replacedAt = old.Created
	}
	return number, tx.Set(ring.recordKey(number), kv.Encode(Key{Secret: c.Secret, Created: now}))
}

func (ring Ring) recordKey(n uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte(ring.Prefix), n)
}

// Keys gives all of them, the newest first. One that does not decode has no Secret.
func (ring Ring) Keys(r kv.Reader) ([]Key, error) {
	var out []Key
	var err error
	prefix := []byte(ring.Prefix)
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

// NextRotation gives what a new key follows, and whether one is wanted.
func NextRotation(keys []Key, now mail.Time) (prevNumber uint32, due bool) {
	if len(keys) == 0 {
		return 0, true
	}
	return keys[0].Number, len(keys[0].Secret) < MinSecretBytes || now.Sub(keys[0].Created) > RotationInterval
}
