// Package keyring stores and rotates the secret keys that a cluster generates for itself. A [Ring] holds a numbered
// [Key] for each rotation. The newest key is the active one. Values made with an older key can be verified for as
// long as that key is retained.
package keyring

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on keys.
const (
	MaxKeys          = 24 // per ring, unless it sets Limit
	MinSecretBytes   = 16
	MaxSecretBytes   = 64
	RotationInterval = 90 * 24 * time.Hour // age at which the newest key should be replaced
)

// Key is one numbered secret in a Ring.
type Key struct {
	Number  uint32    `cbor:"-"`
	Secret  []byte    `cbor:"1,keyasint"`
	Created mail.Time `cbor:"2,keyasint"`
}

// Put is the command that adds a key and makes it the active one.
type Put struct {
	Secret     []byte `cbor:"1,keyasint"` // generated randomly by the proposer
	PrevNumber uint32 `cbor:"2,keyasint"` // the newest key number known to the proposer; there must be no newer key
}

// Ring describes the keys for one purpose. Each is stored under Prefix followed by its big-endian number.
type Ring struct {
	Prefix    string
	Retention time.Duration // how long a replaced key is kept for the values made with it; 0 keeps up to Limit
	Limit     int           // the most keys; 0 means MaxKeys
}

// Put adds a key and returns its number. It deletes the keys that are past Retention or exceed Limit.
func (ring Ring) Put(tx kv.Tx, now mail.Time, c Put) (uint32, error) {
	if len(c.Secret) < MinSecretBytes || len(c.Secret) > MaxSecretBytes {
		return 0, mail.Failf(mail.Invalid, "the key has %d bytes; expected %d to %d", len(c.Secret), MinSecretBytes, MaxSecretBytes)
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
		return 0, mail.Failf(mail.Conflict, "there is a newer key than number %d", c.PrevNumber)
	}
	replacedAt := now // when old was replaced by its successor
	for i, old := range keys {
		if i >= cmp.Or(ring.Limit, MaxKeys)-1 || ring.Retention > 0 && now.Sub(replacedAt) > ring.Retention {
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

// Keys returns all keys, newest first. An undecodable key has a nil Secret.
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

// NextRotation returns the Put.PrevNumber for a new key, and reports whether one is due. keys is the result of
// Ring.Keys.
func NextRotation(keys []Key, now mail.Time) (prevNumber uint32, due bool) {
	if len(keys) == 0 {
		return 0, true
	}
	return keys[0].Number, len(keys[0].Secret) < MinSecretBytes || now.Sub(keys[0].Created) > RotationInterval
}
