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
	ring atomic.Pointer[ring]

	mu     sync.Mutex // guards chance
	chance io.Reader
}

// ring is the data keys at one time. It is never changed.
type ring struct {
	current uint32 // 0: new files are in clear
	last    uint32 // no number is given twice
	keys    map[uint32][keyBytes]byte
}

// New gives Keys that stand in memory only, and have no data key yet.
func New(chance *rand.Rand) *Keys {
	k := &Keys{chance: host.RandReader(chance)}
	k.ring.Store(&ring{})
	return k
}

// Begin makes a new data key the current one, in memory only, and gives its number.
func (k *Keys) Begin() uint32 {
	r := k.withNew(k.ring.Load())
	k.ring.Store(r)
	return r.current
}

func (k *Keys) withNew(old *ring) *ring {
	var key [keyBytes]byte
	k.Random(key[:])
	r := &ring{current: old.last + 1, last: old.last + 1, keys: map[uint32][keyBytes]byte{old.last + 1: key}}
	maps.Copy(r.keys, old.keys)
	return r
}

// Current is the number of the data key for new files; 0: they are written in clear. It may change at
// any time: ask once for each file.
func (k *Keys) Current() uint32 {
	if k == nil {
		return 0
	}
	return k.ring.Load().current
}

// Derive gives the key for one purpose and one file (HKDF, RFC 5869). The error, of kind mail.Broken, says
// that there is no data key of that number.
func (k *Keys) Derive(number uint32, purpose string, salt []byte) ([keyBytes]byte, error) {
	if k != nil {
		if key, ok := k.ring.Load().keys[number]; ok {
			return derive(key[:], purpose, salt), nil
		}
	}
	return [keyBytes]byte{}, mail.Fail(mail.Broken, fmt.Sprintf("it is encrypted with data key %d, which this data directory does not have", number))
}

func derive(secret []byte, purpose string, salt []byte) [keyBytes]byte {
	key, err := hkdf.Key(sha256.New, secret, salt, "bsmtpd "+purpose, keyBytes)
	if err != nil {
		panic(err) // only of a length that is too great
	}
	return [keyBytes]byte(key)
}

// Random fills b, for salts. k must not be nil.
func (k *Keys) Random(b []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.chance.Read(b) // never fails
}
