// Package atrest encrypts what a node keeps on its disk, and its backups.
//
// Files are encrypted with keys that are derived from numbered data keys. Those are random, and
// stand in the data directory, wrapped by the operator's key (doc/howto/encryption.md).
package atrest

import (
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"bsmtpd/host"
	"bsmtpd/mail"
)

const keyBytes = 32

// Keys are the data keys of one data directory. With a nil *Keys nothing is encrypted. They are safe
// for concurrent use.
type Keys struct {
	set atomic.Pointer[keySet]

	mu     sync.Mutex // guards chance
	random io.Reader
}

// keySet is the data keys at one time. It is never changed.
type keySet struct {
	current uint32 // 0: new files are in clear
	lastID  uint32 // no number is given twice
	keys    map[uint32][keyBytes]byte
}

// New gives Keys that stand in memory only, and have no data key yet.
func New(rng *rand.Rand) *Keys {
	k := &Keys{random: host.RandReader(rng)}
	k.set.Store(&keySet{})
	return k
}

// Rotate makes a new data key the current one, in memory only, and gives its number.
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

// Current is the number of the data key for new files; 0: they are written in clear. It may change at
// any time: ask once for each file.
func (k *Keys) Current() uint32 {
	if k == nil {
		return 0
	}
	return k.set.Load().current
}

// Derive gives the key for one purpose and one file (HKDF, RFC 5869). The error, of kind mail.Broken, says
// that there is no data key of that number.
func (k *Keys) Derive(keyID uint32, purpose string, salt []byte) ([keyBytes]byte, error) {
	if k != nil {
		if key, ok := k.set.Load().keys[keyID]; ok {
			return derive(key[:], purpose, salt), nil
		}
	}
	return [keyBytes]byte{}, mail.Fail(mail.Broken, fmt.Sprintf("it is encrypted with data key %d, which this data directory does not have", keyID))
}

func derive(secret []byte, purpose string, salt []byte) [keyBytes]byte {
	key, err := hkdf.Key(sha256.New, secret, salt, "bsmtpd "+purpose, keyBytes)
	if err != nil {
		panic(err) // only of a length that is too great
	}
	return [keyBytes]byte(key)
}

// FillRandom fills b, for salts. k must not be nil.
func (k *Keys) FillRandom(b []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.random.Read(b) // never fails
}
