package atrest

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The data directory holds two copies of the data keys, because losing them would lose all mail. A key is not used
// until both copies have it, and is not deleted while a file needs it. After a crash between the two writes, either
// copy is therefore sufficient.
const (
	KeyStoreName     = "data-keys"
	KeyStoreCopyName = "data-keys.copy"

	keyStoreMagic    = "bsmtpd data keys 1\n" // followed by wrappedKeys in CBOR and the SHA-256 of both
	keyStorePurpose  = "data keys"
	maxKeyStoreBytes = 1 << 20
	maxDataKeys      = 1000 // limits the number of unfinished rotations
	saltBytes        = 32
)

// wrappedKeys is the stored, encrypted form of the data keys.
type wrappedKeys struct {
	Serial uint64 `cbor:"1,keyasint"` // higher in the newer copy
	Key    string `cbor:"2,keyasint"` // Key.Name of the wrapping key
	Salt   []byte `cbor:"3,keyasint"`
	Sealed []byte `cbor:"4,keyasint"` // encrypted CBOR of plainKeys
}

// plainKeys is the serialized form of a keySet.
type plainKeys struct {
	Current uint32                    `cbor:"1,keyasint"`
	Last    uint32                    `cbor:"2,keyasint"`
	Keys    map[uint32][keyBytes]byte `cbor:"3,keyasint"`
}

// KeyStore saves a directory's data keys on disk, wrapped with the operator's key. It is not safe for concurrent
// use, but its Keys field is.
type KeyStore struct {
	Keys *Keys

	fs          vfs.FS
	dir         string
	key         *Key   // the wrapping key; nil if there are no data keys
	serial      uint64 // highest serial that may be on disk
	saved       []byte // expected contents of both files; nil if they should not exist
	writeFailed bool   // the files may differ from saved

	possibleKeys []string // names of other keys that a failed write may have used on disk
}

// Unlock loads the data keys of a directory, if it has any, without modifying it. It returns an error of kind
// Denied if the keyring lacks the wrapping key.
func Unlock(fsys vfs.FS, dir string, keyring Keyring, rng *rand.Rand) (*KeyStore, error) {
	s := &KeyStore{Keys: New(rng), fs: fsys, dir: dir}
	type validCopy struct {
		wrappedKeys
		data []byte
	}
	var copies []validCopy
	var errs error
	for _, name := range []string{KeyStoreName, KeyStoreCopyName} {
		data, w, err := readKeyStore(fsys, path.Join(dir, name))
		if err == nil {
			copies = append(copies, validCopy{w, data})
		} else if !errors.Is(err, fs.ErrNotExist) {
			errs = errors.Join(errs, err)
		}
	}
	if len(copies) == 0 {
		return s, errs
	}
	slices.SortFunc(copies, func(a, b validCopy) int { return cmp.Compare(b.Serial, a.Serial) })
	s.serial = copies[0].Serial
	for _, f := range copies {
		for _, key := range keyring.Keys {
			payload, err := key.open(keyStorePurpose, f.Salt, f.Sealed)
			if err != nil {
				continue
			}
			var c plainKeys
			if err := kv.Decode(payload, &c); err != nil {
				return nil, mail.Failf(mail.Denied, "the data keys of %s were written by a newer build: %s", dir, err)
			}
			s.key, s.saved = &key, f.data
			s.Keys.set.Store(&keySet{current: c.Current, lastID: c.Last, keys: c.Keys})
			return s, nil
		}
	}
	return nil, keyring.missingKeyError("nothing was changed: data directory "+dir, copies[0].Key)
}

func readKeyStore(fsys vfs.FS, name string) (data []byte, w wrappedKeys, err error) {
	if data, err = host.ReadFile(fsys, name, maxKeyStoreBytes); err != nil {
		return nil, w, err
	}
	payload, sum := data[:max(0, len(data)-sha256.Size)], data[max(0, len(data)-sha256.Size):]
	want := sha256.Sum256(payload)
	payload, hasMagic := bytes.CutPrefix(payload, []byte(keyStoreMagic))
	if !hasMagic || !bytes.Equal(sum, want[:]) || kv.Decode(payload, &w) != nil {
		return nil, w, mail.Fail(mail.Broken, name+" is damaged")
	}
	return data, w, nil
}

// Key returns the key that wraps the data keys, or false if there are no data keys.
func (s *KeyStore) Key() (Key, bool) {
	if s.key == nil {
		return Key{}, false
	}
	return *s.key, true
}

// Apply updates the key store to match keyring, and reports whether a change was needed. It generates a new data
// key if the keyring's first key is new or rotate is set. With Keyring.DecryptOnly, new files are written in
// plaintext. An empty keyring changes nothing. If the keyring lacks the key in use, Apply fails unless rotate is
// set.
//
// beforeUse is called after the keys are durable and before they are used. After an error nothing has changed,
// unless the error names the keys to keep.
func (s *KeyStore) Apply(keyring Keyring, rotate bool, beforeUse func() error) (changed bool, err error) {
	current := s.Keys.set.Load()
	if len(keyring.Keys) == 0 || keyring.DecryptOnly && s.key == nil {
		return false, nil
	}
	next, key := current, keyring.Keys[0]
	sameKey := s.key != nil && *s.key == key
	switch {
	case s.key != nil && !rotate && !slices.Contains(keyring.Keys, *s.key): // probably a mistake that the operator will soon undo
		return false, mail.Failf(mail.Conflict, `%s no longer provides key %s, which is in use; restore it, or run "bsmtpd key rotate" to switch to key %s`, keyring.Source, s.key.Name(), key.Name())
	case keyring.DecryptOnly && sameKey && current.current == 0, !keyring.DecryptOnly && sameKey && current.current != 0 && !rotate:
		return false, nil
	case keyring.DecryptOnly:
		next = &keySet{lastID: current.lastID, keys: current.keys}
	case len(current.keys) >= maxDataKeys:
		return false, mail.Failf(mail.Limit, `%d key rotations are unfinished; run "bsmtpd status" for the reason`, len(current.keys))
	default:
		next = s.Keys.withNewKey(current)
	}
	return true, s.save(next, key, beforeUse)
}

// HasStaleKeys reports whether there are data keys other than the current one.
func (s *KeyStore) HasStaleKeys() bool {
	set := s.Keys.set.Load()
	return len(set.keys) > 1 || len(set.keys) == 1 && set.current == 0
}

// DropStaleKeys deletes all data keys except the current one. No file may need them, not even after a crash. If
// there is no current key, it calls beforeRemove and then deletes the key files, which leaves the directory as if
// it had never been encrypted.
func (s *KeyStore) DropStaleKeys(beforeRemove func() error) error {
	current := s.Keys.set.Load()
	if current.current != 0 {
		return s.save(&keySet{current: current.current, lastID: current.lastID, keys: map[uint32][keyBytes]byte{current.current: current.keys[current.current]}}, *s.key, nil)
	}
	if err := beforeRemove(); err != nil {
		return err
	}
	if err := s.write(nil); err != nil {
		return err
	}
	s.key, s.saved = nil, nil
	s.Keys.set.Store(&keySet{lastID: current.lastID})
	return nil
}

func (s *KeyStore) save(set *keySet, key Key, beforeUse func() error) error {
	s.serial++
	w := wrappedKeys{Serial: s.serial, Key: key.Name(), Salt: make([]byte, saltBytes)}
	s.Keys.FillRandom(w.Salt)
	w.Sealed = key.seal(keyStorePurpose, w.Salt, kv.Encode(plainKeys{set.current, set.lastID, set.keys}))
	data := append([]byte(keyStoreMagic), kv.Encode(w)...)
	sum := sha256.Sum256(data)
	data = append(data, sum[:]...)
	err := s.write(data)
	if err == nil && beforeUse != nil {
		err = beforeUse()
	}
	if err != nil {
		s.writeFailed = true
		if (s.key == nil || *s.key != key) && !slices.Contains(s.possibleKeys, w.Key) {
			s.possibleKeys = append(s.possibleKeys, w.Key)
		}
		if _, rollbackErr := s.Repair(); rollbackErr != nil { // roll back now: the operator may discard the new key after the error
			return fmt.Errorf("%w; the rollback also failed: %w", err, rollbackErr)
		}
		return err
	}
	s.key, s.saved, s.possibleKeys = &key, data, nil
	s.Keys.set.Store(set)
	return nil
}

// write writes data to both files, or deletes them if data is nil.
func (s *KeyStore) write(data []byte) error {
	s.writeFailed = true
	for _, name := range []string{KeyStoreName, KeyStoreCopyName} {
		var err error
		if name = path.Join(s.dir, name); data != nil {
			err = host.WriteFile(s.fs, name, data)
		} else if err = s.fs.Remove(name); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = host.SyncDir(s.fs, s.dir)
		}
		if err != nil {
			return fmt.Errorf("write the data keys: %w", err)
		}
	}
	s.writeFailed = false
	return nil
}

// IsIntact reports whether both files have the expected contents.
func (s *KeyStore) IsIntact() bool {
	if s.writeFailed || s.saved == nil {
		return !s.writeFailed
	}
	for _, name := range []string{KeyStoreName, KeyStoreCopyName} {
		if data, err := host.ReadFile(s.fs, path.Join(s.dir, name), maxKeyStoreBytes); err != nil || !bytes.Equal(data, s.saved) {
			return false
		}
	}
	return true
}

// Repair rewrites both files if one is missing, damaged or outdated, and reports whether that was needed.
func (s *KeyStore) Repair() (needed bool, err error) {
	if s.IsIntact() {
		return false, nil
	}
	switch err = s.write(s.saved); {
	case err == nil:
		s.possibleKeys = nil
	case len(s.possibleKeys) > 0 && s.key == nil:
		err = fmt.Errorf("%w; keep the key, because the next start may need %s", err, strings.Join(s.possibleKeys, " or "))
	case len(s.possibleKeys) > 0:
		err = fmt.Errorf("%w; keep both keys, because the next start may need %s or %s", err, s.key.Name(), strings.Join(s.possibleKeys, " or "))
	}
	return true, err
}
