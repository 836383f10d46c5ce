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

// part is what belongs to a key outside the log.
//
// Chain is the secret of Hour, and gives that of the next hour, but not that of the one before. So to step on
// and forget is to destroy the keys of all hours that are over, and nodes need not agree on anything for it.
type part struct {
	ID    catalog.KeyID
	Hour  catalog.Hour
	Salt  [32]byte // goes into the password: without it nobody can even guess
	Chain [32]byte
}

// from is p without the hours before one.
func (p part) from(h catalog.Hour) part {
	for ; p.Hour < h; p.Hour++ {
		p.Chain = sha256.Sum256(p.Chain[:])
	}
	return p
}

// A part on a disk, or between nodes: its fields, big-endian, and their CRC-32.
const (
	partBytes = 8 + 8 + 32 + 32 + 4
	maxParts  = 1 << 20
)

func appendPart(b []byte, p *part) []byte {
	at := len(b)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(p.ID)), uint64(p.Hour))
	b = append(append(b, p.Salt[:]...), p.Chain[:]...)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b[at:]))
}

// readParts gives those that are sound, and how many are not.
func readParts(b []byte) (sound []part, damaged int) {
	for one := range slices.Chunk(b, partBytes) {
		if len(one) < partBytes || crc32.ChecksumIEEE(one[:partBytes-4]) != binary.BigEndian.Uint32(one[partBytes-4:]) {
			damaged++
			continue
		}
		sound = append(sound, part{catalog.KeyID(binary.BigEndian.Uint64(one)), catalog.Hour(binary.BigEndian.Uint64(one[8:])), [32]byte(one[16:]), [32]byte(one[48:])})
	}
	return sound, damaged
}

// parts are those of this node, in one file that is replaced as a whole.
type parts struct {
	fs   host.FS
	dir  string
	all  atomic.Pointer[map[catalog.KeyID]part] // as on the disk; never changed
	turn chan struct{}                          // 1 deep: holds a token while the file is written

	unread error // why nobody knows what the file has; then it is left alone
}

const (
	partsName = "keys"
	halfName  = partsName + ".tmp" // of host.WriteFile
)

func openParts(files host.FS, dir string) (s *parts, damaged int, err error) {
	s = &parts{fs: files, dir: dir, turn: make(chan struct{}, 1)}
	if err := s.dropHalf(); err != nil {
		return nil, 0, err
	}
	b, err := host.ReadFile(files, files.PathJoin(dir, partsName), maxParts*partBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, 0, err
	}
	sound, damaged := readParts(b)
	all := make(map[catalog.KeyID]part, len(sound))
	for _, p := range sound {
		all[p.ID] = p
	}
	s.all.Store(&all)
	return s, damaged, nil
}

func unreadParts(why error) *parts {
	s := &parts{unread: why}
	s.all.Store(new(map[catalog.KeyID]part))
	return s
}

func (s *parts) get(id catalog.KeyID) (part, bool) {
	p, ok := (*s.all.Load())[id]
	return p, ok
}

// change lets somebody change the parts. When it returns without an error they are durable, and what was
// there before is written over.
func (s *parts) change(do func(all map[catalog.KeyID]part)) error {
	if s.unread != nil {
		return s.unread
	}
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	was := *s.all.Load()
	is := maps.Clone(was)
	if do(is); maps.Equal(was, is) {
		return nil
	}
	if len(is) > maxParts {
		return errors.New("too many mirror keys")
	}
	b := make([]byte, 0, len(is)*partBytes)
	for _, id := range slices.Sorted(maps.Keys(is)) {
		p := is[id]
		b = appendPart(b, &p)
	}
	if err := s.write(b); err != nil {
		return errors.Join(err, s.dropHalf())
	}
	s.all.Store(&is)
	return nil
}

func (s *parts) write(b []byte) error {
	name := s.fs.PathJoin(s.dir, partsName)
	old, size, err := s.open(name)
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

// open opens a file in order to wipe it; nil: it is not there.
func (s *parts) open(name string) (vfs.File, int64, error) {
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

// dropHalf removes a file that never took the place of the other.
func (s *parts) dropHalf() error {
	name := s.fs.PathJoin(s.dir, halfName)
	f, size, err := s.open(name)
	if f == nil {
		return err
	}
	return errors.Join(wipe(f, size), s.fs.Remove(name))
}
