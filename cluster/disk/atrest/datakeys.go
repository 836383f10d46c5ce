// Package atrest implements encryption at rest for a node's files and backups.
//
// Each file is encrypted with a key derived from one of the random, numbered data keys in [Keys]. [KeyStore] saves
// the data keys in the data directory, wrapped with the operator's [Key] from a [Keyring]. [FS] encrypts files
// transparently. See doc/howto/encryption.md.
package atrest

import (
	"crypto/hkdf"
	"crypto/sha256"
	"io"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"bsmtpd/host"
	"bsmtpd/mail"
)

const keyBytes = 32

// Keys holds the data keys of one data directory. A nil *Keys encrypts nothing. Keys is safe for concurrent use.
type Keys struct {
	set atomic.Pointer[keySet]

	mu     sync.Mutex // guards random
	random io.Reader
}

// keySet is an immutable set of data keys.
type keySet struct {
	current uint32 // ID of the key for new files; 0 for plaintext
	lastID  uint32 // highest ID assigned; IDs are never reused
	keys    map[uint32][keyBytes]byte
}

// New returns an empty, in-memory set of data keys.
func New(rng *rand.Rand) *Keys {
	k := &Keys{random: host.RandReader(rng)}
	k.set.Store(&keySet{})
	return k
}

// Rotate generates a new current data key and returns its ID. It does not save the key.
func (k *Keys) Rotate() uint32 {
	set := k.withNewKey(k.set.Load())
	k.set.Store(set)
	return set.current
}

func (k *Keys) withNewKey(old *keySet) *keySet {
	var key [keyBytes]byte
	k.FillRandom(key[:])
	set := &keySet{current: old.lastID + 1, lastID: old.lastID + 1, keys: map[uint32][keyBytes]byte{old.lastID + 1: key}}
	maps.Copy(set.keys, old.keys)
	return set
}

// Current returns the ID of the data key for new files, or 0 if they are written in plaintext. The result may
// change at any time, so call it only once per file.
func (k *Keys) Current() uint32 {
	if k == nil {
		return 0
	}
	return k.set.Load().current
}

// Derive derives the key for one purpose and one file from a data key (HKDF, RFC 5869). It returns an error of kind
// mail.Broken if there is no data key with that ID.
func (k *Keys) Derive(keyID uint32, purpose string, salt []byte) ([keyBytes]byte, error) {
	if k != nil {
		if key, ok := k.set.Load().keys[keyID]; ok {
			return derive(key[:], purpose, salt), nil
		}
	}
	return [keyBytes]byte{}, mail.Failf(mail.Broken, "it is encrypted with data key %d, which this data directory does not have", keyID)
}

func derive(secret []byte, purpose string, salt []byte) [keyBytes]byte {
	key, err := hkdf.Key(sha256.New, secret, salt, "bsmtpd "+purpose, keyBytes)
	if err != nil {
		panic(err) // fails only for an excessive key length
	}
	return [keyBytes]byte(key)
}

// FillRandom fills b with random bytes, for example for a salt. k must not be nil.
func (k *Keys) FillRandom(b []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.random.Read(b) // never fails
}
