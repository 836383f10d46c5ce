package mirror

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
)

// keySecret is what belongs to a key outside the log.
//
// Chain is the secret of Hour, and gives that of the next hour, but not that of the one before. So to step on
// and forget is to destroy the keys of all hours that are over, and nodes need not agree on anything for it.
type keySecret struct {
	ID    catalog.KeyID
	Hour  catalog.Hour
	Salt  [32]byte // goes into the password: without it nobody can even guess
	Chain [32]byte
}

// advanceTo is p without the hours before one.
func (k keySecret) advanceTo(h catalog.Hour) keySecret {
	for ; k.Hour < h; k.Hour++ {
		k.Chain = sha256.Sum256(k.Chain[:])
	}
	return k
}

// A part on a disk, or between nodes: its fields, big-endian, and their CRC-32.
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

// decodeSecrets gives those that are sound, and how many are not.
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

// secretStore are those of this node, in one file that is replaced as a whole.
type secretStore struct {
	fs        host.FS
	dir       string
	byID      atomic.Pointer[map[catalog.KeyID]keySecret] // as on the disk; never changed
	writeLock chan struct{}                               // 1 deep: holds a token while the file is written

	loadErr error // why nobody knows what the file has; then it is left alone
}

const (
	secretsFile     = "keys"
	secretsTempFile = secretsFile + ".tmp" // of host.WriteFile
)

func openSecretStore(fsys host.FS, dir string) (s *secretStore, damaged int, err error) {
	s = &secretStore{fs: fsys, dir: dir, writeLock: make(chan struct{}, 1)}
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

// update lets somebody change the parts. When it returns without an error they are durable, and what was
// there before is written over.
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
	case err != nil: // it may be the only one still
		return errors.Join(err, old.Close())
	}
	return wipe(old, size)
}

// openForWipe opens a file in order to wipe it; nil: it is not there.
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

// removeTempFile removes a file that never took the place of the other.
func (s *secretStore) removeTempFile() error {
	name := s.fs.PathJoin(s.dir, secretsTempFile)
	f, size, err := s.openForWipe(name)
	if f == nil {
		return err
	}
	return errors.Join(wipe(f, size), s.fs.Remove(name))
}
