package mirror

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
)

// keySecret is the part of a mirror's key material that is never written to the Raft log.
//
// Chain is the secret for Hour. Hashing it gives the next hour's secret, but earlier ones cannot be derived.
// Advancing the chain and erasing the old value therefore destroys the keys of all past hours, without any
// coordination between nodes.
type keySecret struct {
	ID    catalog.KeyID
	Hour  catalog.Hour
	Salt  [32]byte // prepended to the password; guesses cannot be tested without it
	Chain [32]byte
}

// advanceTo returns k with its chain advanced to hour h. It returns k unchanged if k.Hour is not before h.
func (k keySecret) advanceTo(h catalog.Hour) keySecret {
	for ; k.Hour < h; k.Hour++ {
		k.Chain = sha256.Sum256(k.Chain[:])
	}
	return k
}

// On disk and between nodes, a keySecret is encoded as its fields, big-endian, followed by their CRC-32.
const (
	secretBytes = 8 + 8 + 32 + 32 + 4
	maxSecrets  = 1 << 20
)

func appendSecret(b []byte, secret *keySecret) []byte {
	start := len(b)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(secret.ID)), uint64(secret.Hour))
	b = append(append(b, secret.Salt[:]...), secret.Chain[:]...)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b[start:]))
}

// decodeSecrets returns the valid secrets in b and the number of corrupt ones.
func decodeSecrets(b []byte) (valid []keySecret, damaged int) {
	for record := range slices.Chunk(b, secretBytes) {
		if len(record) < secretBytes || crc32.ChecksumIEEE(record[:secretBytes-4]) != binary.BigEndian.Uint32(record[secretBytes-4:]) {
			damaged++
			continue
		}
		valid = append(valid, keySecret{catalog.KeyID(binary.BigEndian.Uint64(record)), catalog.Hour(binary.BigEndian.Uint64(record[8:])), [32]byte(record[16:]), [32]byte(record[48:])})
	}
	return valid, damaged
}

// secretStore holds this node's key secrets in a single file, which is replaced on every change.
type secretStore struct {
	fs        host.FS
	dir       string
	byID      atomic.Pointer[map[catalog.KeyID]keySecret] // matches the file; each map is immutable
	writeLock chan struct{}                               // capacity 1; holds a token during an update

	// advanced caches the latest result of getAdvanced for each key, because a retention of 30 days takes 720
	// hashes. Every update empties it, so that a destroyed secret does not survive here.
	advancedMu sync.Mutex
	advanced   map[catalog.KeyID]keySecret

	loadErr error // why the file could not be read; if set, it is never overwritten
}

const (
	secretsFile     = "keys"
	secretsTempFile = secretsFile + ".tmp" // created by host.WriteFile
)

func openSecretStore(fsys host.FS, dir string) (s *secretStore, damaged int, err error) {
	s = &secretStore{fs: fsys, dir: dir, writeLock: make(chan struct{}, 1), advanced: map[catalog.KeyID]keySecret{}}
	if err := s.removeTempFile(); err != nil {
		return nil, 0, err
	}
	b, err := host.ReadFile(fsys, fsys.PathJoin(dir, secretsFile), maxSecrets*secretBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, 0, err
	}
	valid, damaged := decodeSecrets(b)
	secrets := make(map[catalog.KeyID]keySecret, len(valid))
	for _, secret := range valid {
		secrets[secret.ID] = secret
	}
	s.byID.Store(&secrets)
	return s, damaged, nil
}

func failedSecretStore(err error) *secretStore {
	s := &secretStore{loadErr: err}
	s.byID.Store(new(map[catalog.KeyID]keySecret))
	return s
}

func (s *secretStore) get(id catalog.KeyID) (keySecret, bool) {
	secret, ok := (*s.byID.Load())[id]
	return secret, ok
}

// getAdvanced returns the secret of a key, advanced to hour h.
func (s *secretStore) getAdvanced(id catalog.KeyID, h catalog.Hour) (keySecret, bool) {
	s.advancedMu.Lock()
	defer s.advancedMu.Unlock()
	secret, ok := s.get(id)
	if !ok {
		return secret, false
	}
	if cached, ok := s.advanced[id]; ok && secret.Hour <= cached.Hour && cached.Hour <= h {
		secret = cached
	}
	secret = secret.advanceTo(h)
	s.advanced[id] = secret
	return secret, true
}

// update calls fn to modify a copy of the secrets, and stores the result. If it returns nil, the new secrets are
// durable and the old file has been overwritten with zeros.
func (s *secretStore) update(fn func(secrets map[catalog.KeyID]keySecret)) error {
	if s.loadErr != nil {
		return s.loadErr
	}
	s.writeLock <- struct{}{}
	defer func() { <-s.writeLock }()
	old := *s.byID.Load()
	updated := maps.Clone(old)
	if fn(updated); maps.Equal(old, updated) {
		return nil
	}
	if len(updated) > maxSecrets {
		return errors.New("too many mirror keys")
	}
	b := make([]byte, 0, len(updated)*secretBytes)
	for _, id := range slices.Sorted(maps.Keys(updated)) {
		secret := updated[id]
		b = appendSecret(b, &secret)
	}
	if err := s.write(b); err != nil {
		return errors.Join(err, s.removeTempFile())
	}
	s.byID.Store(&updated)
	s.advancedMu.Lock()
	defer s.advancedMu.Unlock()
	clear(s.advanced)
	return nil
}

func (s *secretStore) write(b []byte) error {
	name := s.fs.PathJoin(s.dir, secretsFile)
	old, size, err := s.openForWipe(name)
	if err == nil && old == nil {
		if err = s.fs.MkdirAll(s.dir, 0o700); err == nil {
			err = host.SyncDir(s.fs, s.fs.PathDir(s.dir))
		}
	}
	if err == nil {
		err = host.WriteFile(s.fs, name, b)
	}
	switch {
	case old == nil:
		return err
	case err != nil: // do not wipe what may still be the only copy
		return errors.Join(err, old.Close())
	}
	return wipe(old, size)
}

// openForWipe opens a file for overwriting and returns its size. The file is nil if it does not exist.
func (s *secretStore) openForWipe(name string) (vfs.File, int64, error) {
	info, err := s.fs.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	f, err := s.fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, 0, err
	}
	return f, info.Size(), nil
}

func wipe(f vfs.File, size int64) error {
	_, err := f.WriteAt(make([]byte, size), 0)
	return errors.Join(err, f.Sync(), f.Close())
}

// removeTempFile wipes and removes a temporary file left by an incomplete write.
func (s *secretStore) removeTempFile() error {
	name := s.fs.PathJoin(s.dir, secretsTempFile)
	f, size, err := s.openForWipe(name)
	if f == nil {
		return err
	}
	return errors.Join(wipe(f, size), s.fs.Remove(name))
}
