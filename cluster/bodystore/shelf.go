package bodystore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// Shelf is the files of the log that were kept when their part of it was cut, because
// most of the mail in them still waits: so mail that waits for long is not written a
// second time. The rows of its chunks go on saying in which entry they stand.
//
// A file comes onto the shelf by a hard link, and a row names it; when that is durable
// the log is cut. It leaves when little of it is needed: that is brought home, the row
// goes, and when that is durable, the file. So after a crash a file without a row is
// either still in the log or needed by nobody, and a row without its file is damage.
type Shelf struct {
	fs   host.FS
	keys *atrest.Keys
	Dir  string // a folder

	mu    sync.Mutex // guards the rest; nothing is waited for
	files []File     // by their entries, which do not overlap
	open  []opened   // the one that was used last stands last
	turn  int        // of files: which is looked at next
}

// File is the row of a file on the shelf.
type File struct {
	ID    uint64 `cbor:"1,keyasint"` // with Base in the file's name, as in the log
	Base  uint64 `cbor:"2,keyasint"`
	Min   uint64 `cbor:"3,keyasint"` // the first entry
	Max   uint64 `cbor:"4,keyasint"` // and the last
	Index uint64 `cbor:"5,keyasint"` // where the places of its entries begin
	Bytes int64  `cbor:"6,keyasint"` // its length
	Codec uint64 `cbor:"7,keyasint"`
	Limit uint32 `cbor:"8,keyasint"` // as its header says

	DataKey uint32 `cbor:"9,keyasint,omitempty"` // the number of the one that it is encrypted with
}

type opened struct {
	file   File
	reader *raftlog.Reader
}

const (
	shelfPrefix  = spool.LocalPrefix + "shelf/"
	maxShelfOpen = 16 // files that stay open for their next reader
)

// FileOf is that of a segment, which has so many bytes, and a data key.
func FileOf(s types.SegmentInfo, bytes int64, key uint32) File {
	return File{ID: s.ID, Base: s.BaseIndex, Min: s.MinIndex, Max: s.MaxIndex, Index: s.IndexStart, Bytes: bytes, Codec: s.Codec, Limit: s.SizeLimit, DataKey: key}
}

func (s File) info() types.SegmentInfo {
	return types.SegmentInfo{ID: s.ID, BaseIndex: s.Base, MinIndex: s.Min, MaxIndex: s.Max, IndexStart: s.Index, Codec: s.Codec, SizeLimit: s.Limit}
}

// Name is that of the file in the folder.
func (s File) Name() string { return segment.FileName(s.info()) }

// Key is that of its row.
func (s File) Key() []byte { return binary.BigEndian.AppendUint64([]byte(shelfPrefix), s.Min) }

// Worth is how much of the mail in a file has to wait for the file to be kept, and the mail
// not written anew: half of it, or almost all where room is short.
func (s File) Worth(tight bool) int64 {
	if tight {
		return s.Bytes / 8 * 7
	}
	return s.Bytes / 2
}

// OpenShelf reads the rows of the shelf in a folder and looks whether their files are there.
func OpenShelf(files host.FS, keys *atrest.Keys, dir string, rows kv.Reader) (*Shelf, error) {
	s := &Shelf{fs: files, keys: keys, Dir: dir}
	var err error
	for k, v := range spool.ScanLocal(rows, []byte(shelfPrefix), &err) {
		var f File
		if derr := kv.Decode(v, &f); derr != nil {
			return s, fmt.Errorf("retained segment record %q: %w", k, derr)
		}
		name := path.Join(s.Dir, f.Name())
		switch info, serr := files.Stat(name); {
		case serr != nil:
			return s, fmt.Errorf("a retained segment with queued mail is missing: %w", serr)
		case info.Size() < f.Bytes:
			return s, fmt.Errorf("retained segment %s holds queued mail, but has %d bytes instead of %d", name, info.Size(), f.Bytes)
		}
		if f.DataKey != 0 { // or its mail would be taken for damaged
			if _, err := keys.Derive(f.DataKey, "log", nil); err != nil {
				return s, fmt.Errorf("retained segment %s holds queued mail: %w", name, err)
			}
		}
		s.files = append(s.files, f)
	}
	return s, err
}

// Sweep removes files that no row names: a crash came before their row was durable, or
// after it went.
func (s *Shelf) Sweep() error {
	names, err := s.fs.List(s.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		known := slices.ContainsFunc(s.files, func(f File) bool { return f.Name() == name })
		if strings.HasSuffix(name, raftlog.Suffix) && !known {
			if err := s.drop(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// drop removes a file that nobody needs, and that another may have removed meanwhile.
func (s *Shelf) drop(name string) error {
	if err := s.fs.Remove(path.Join(s.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// GetLog is that of raft.LogStore for entries in files on the shelf.
func (s *Shelf) GetLog(index uint64, into *raft.Log) error {
	r, err := s.reader(index)
	if err != nil {
		return err
	}
	defer r.Release()
	return r.Entry(index, into)
}

// reader gives the file with an entry, held for the caller.
func (s *Shelf) reader(index uint64) (*raftlog.Reader, error) {
	s.mu.Lock()
	i, found := s.find(index)
	if !found {
		s.mu.Unlock()
		return nil, raft.ErrLogNotFound
	}
	f := s.files[i]
	if r := s.again(f); r != nil {
		s.mu.Unlock()
		return r, nil
	}
	s.mu.Unlock()
	r, err := raftlog.OpenKept(s.fs, s.keys, s.Dir, f.info())
	if err != nil {
		if !s.Has(index) { // it left since: its mail is at home
			err = raft.ErrLogNotFound
		}
		return nil, err
	}
	r.Hold() // one for those to come, one for the caller
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, opened{f, r})
	if _, still := s.find(index); !still {
		s.shut(func(o opened) bool { return o.reader == r })
	} else if len(s.open) > maxShelfOpen {
		oldest := s.open[0].reader
		s.shut(func(o opened) bool { return o.reader == oldest })
	}
	return r, nil
}

// find is where the file with an entry stands in files. Call it with mu held, as the two
// below.
func (s *Shelf) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(s.files, index, func(f File, index uint64) int {
		switch {
		case f.Max < index:
			return -1
		case f.Min > index:
			return 1
		}
		return 0
	})
}

// again gives a file that is open, held for the caller; nil: it is not.
func (s *Shelf) again(f File) *raftlog.Reader {
	i := slices.IndexFunc(s.open, func(o opened) bool { return o.file == f })
	if i < 0 || !s.open[i].reader.Hold() {
		return nil
	}
	o := s.open[i]
	s.open = append(slices.Delete(s.open, i, i+1), o)
	return o.reader
}

// shut lets go of files that are open. Nothing was written to them, so that one cannot be
// closed well says nothing.
func (s *Shelf) shut(which func(opened) bool) {
	s.open = slices.DeleteFunc(s.open, func(o opened) bool {
		if which(o) {
			o.reader.Release()
			return true
		}
		return false
	})
}

// Has reports whether the file with an entry is on the shelf.
func (s *Shelf) Has(index uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.find(index)
	return found
}

// Link puts a file of the log there, too.
func (s *Shelf) Link(logDir string, f File) error {
	if err := s.drop(f.Name()); err != nil {
		return err
	}
	return s.fs.Link(path.Join(logDir, f.Name()), path.Join(s.Dir, f.Name()))
}

// Add puts a file there that was linked, and whose row is being written.
func (s *Shelf) Add(f File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, _ := s.find(f.Min)
	s.files = slices.Insert(s.files, i, f)
}

// Remove takes a file off the shelf that no row names any more. Whoever reads from it
// may end that.
func (s *Shelf) Remove(f File) error {
	s.mu.Lock()
	s.files = slices.DeleteFunc(s.files, func(g File) bool { return g == f })
	s.shut(func(o opened) bool { return o.file == f })
	s.mu.Unlock()
	return s.drop(f.Name())
}

// Clear is for when all rows were exchanged: none names a file any more.
func (s *Shelf) Clear() error {
	s.mu.Lock()
	s.files = nil
	s.shut(func(opened) bool { return true })
	s.mu.Unlock()
	return s.Sweep()
}

// Some gives the next n files to look at, all of them in turn.
func (s *Shelf) Some(n int) []File {
	s.mu.Lock()
	defer s.mu.Unlock()
	n = min(n, len(s.files))
	out := make([]File, 0, n)
	for range n {
		s.turn = (s.turn + 1) % len(s.files)
		out = append(out, s.files[s.turn])
	}
	return out
}

// All gives the files, the oldest first.
func (s *Shelf) All() []File {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.files)
}

// Size is how many files there are and their bytes.
func (s *Shelf) Size() (files int, bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		bytes += f.Bytes
	}
	return len(s.files), bytes
}

// Close closes the files that are open.
func (s *Shelf) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shut(func(opened) bool { return true })
}
