package mirror

import (
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"strings"
	"sync"
	"time"

	"filippo.io/age"
)

// A key agreement costs more CPU time than all other work on a small copy. The compact copies that a node makes for
// one mirror within ratchetLifetime therefore share one. Its result starts a hash ratchet: each copy takes the
// current value, which is then replaced by its hash. The node thus keeps nothing that decrypts a copy that it has made.

const (
	ratchetInfo    = "bsmtpd-ratchet" // HPKE's info parameter
	x25519KeyBytes = 32

	// ratchetLifetime is how long a key agreement is used. An attacker who reads a node's memory can decrypt the
	// copies made for that long afterward, so it must not be much longer than a message stays in memory anyway.
	ratchetLifetime = time.Second

	maxRatchetSteps = 256  // copies per key agreement
	maxRatchets     = 4096 // mirrors for which a node keeps a ratchet
)

// ratchet is the state from which the key of one copy, and of the following ones, is derived.
type ratchet struct {
	encapsulated [x25519KeyBytes]byte
	step         int
	value        [sha256.Size]byte
	expires      time.Time
}

// startRatchet performs a key agreement with a mirror's public key, and exports the first value (RFC 9180,
// section 5.3). It uses HPKE in base mode with X25519, HKDF-SHA-256, ratchetInfo and an empty exporter context.
func startRatchet(public string, now time.Time) (ratchet, error) {
	//lint:ignore SA1019 the released key format is X25519
	if _, err := age.ParseX25519Recipient(public); err != nil {
		return ratchet{}, err
	}
	raw, err := decodeAgeKey(public)
	if err != nil {
		return ratchet{}, err
	}
	key, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(raw)
	if err != nil {
		return ratchet{}, err
	}
	encapsulated, sender, err := hpke.NewSender(key, hpke.HKDFSHA256(), hpke.ExportOnly(), []byte(ratchetInfo))
	if err != nil {
		return ratchet{}, err
	}
	value, err := sender.Export("", sha256.Size)
	if err != nil {
		return ratchet{}, err
	}
	defer clear(value)
	return ratchet{encapsulated: [x25519KeyBytes]byte(encapsulated), value: [sha256.Size]byte(value), expires: now.Add(ratchetLifetime)}, nil
}

// recoverRatchet repeats the key agreement of startRatchet with the private key.
func recoverRatchet(private *age.X25519Identity, encapsulated [x25519KeyBytes]byte) (ratchet, error) {
	raw, err := decodeAgeKey(private.String())
	if err != nil {
		return ratchet{}, err
	}
	exchanger, err := ecdh.X25519().NewPrivateKey(raw)
	if err != nil {
		return ratchet{}, err
	}
	key, err := hpke.NewDHKEMPrivateKey(exchanger)
	if err != nil {
		return ratchet{}, err
	}
	recipient, err := hpke.NewRecipient(encapsulated[:], key, hpke.HKDFSHA256(), hpke.ExportOnly(), []byte(ratchetInfo))
	if err != nil {
		return ratchet{}, err
	}
	value, err := recipient.Export("", sha256.Size)
	if err != nil {
		return ratchet{}, err
	}
	return ratchet{encapsulated: encapsulated, value: [sha256.Size]byte(value)}, nil
}

// decodeAgeKey returns the bytes of an X25519 key that package age has written or validated. The encoding is Bech32
// (BIP 173): a prefix that ends with "1", the key in base 32, and a checksum.
func decodeAgeKey(key string) ([]byte, error) {
	const alphabet, checksumChars = "qpzry9x8gf2tvdw0s3jn54khce6mua7l", 6
	data := strings.ToLower(key[strings.LastIndexByte(key, '1')+1:])
	if len(data) < checksumChars {
		return nil, errors.New("malformed mirror key")
	}
	return base32.NewEncoding(alphabet).WithPadding(base32.NoPadding).DecodeString(data[:len(data)-checksumChars])
}

// next returns the ratchet for the following copy.
func (r ratchet) next() ratchet {
	r.step, r.value = r.step+1, sha256.Sum256(r.value[:])
	return r
}

// ratchetSet holds a node's current ratchet for each public key. The zero value is ready for use.
type ratchetSet struct {
	mu       sync.Mutex
	byPublic map[string]ratchet
}

// use returns the ratchet for one copy. No other copy gets the same one.
func (s *ratchetSet) use(public string, now time.Time) (ratchet, error) {
	if r, ok := s.take(public, now); ok {
		return r, nil
	}
	r, err := startRatchet(public, now) // not under the lock, which all mirrors share
	if err == nil {
		s.put(public, r.next())
	}
	return r, err
}

// take returns the ratchet for a key and advances it. It reports false if a new key agreement is needed.
func (s *ratchetSet) take(public string, now time.Time) (ratchet, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.byPublic[public]
	if !ok || r.step == maxRatchetSteps || !now.Before(r.expires) {
		return ratchet{}, false
	}
	s.byPublic[public] = r.next()
	return r, true
}

func (s *ratchetSet) put(public string, r ratchet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byPublic == nil || len(s.byPublic) == maxRatchets {
		s.byPublic = map[string]ratchet{}
	}
	s.byPublic[public] = r
}
