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

// Retained is the files of the log that were kept when their part of it was cut, because
// most of the mail in them still waits: so mail that waits for long is not written a
// second time. The rows of its chunks go on saying in which entry they stand.
//
// A file comes onto the shelf by a hard link, and a row names it; when that is durable
// the log is cut. It leaves when little of it is needed: that is brought home, the row
// goes, and when that is durable, the file. So after a crash a file without a row is
// either still in the log or needed by nobody, and a row without its file is damage.
type Retained struct {
	fs   host.FS
	keys *atrest.Keys
	Dir  string // a folder

	mu       sync.Mutex    // guards the rest; nothing is waited for
	segments []Segment     // by their entries, which do not overlap
	open     []openSegment // the one that was used last stands last
	cursor   int           // of files: which is looked at next
}

// Segment is the row of a file on the shelf.
type Segment struct {
	ID         uint64 `cbor:"1,keyasint"` // with Base in the file's name, as in the log
	BaseIndex  uint64 `cbor:"2,keyasint"`
	MinIndex   uint64 `cbor:"3,keyasint"` // the first entry
	MaxIndex   uint64 `cbor:"4,keyasint"` // and the last
	IndexStart uint64 `cbor:"5,keyasint"` // where the places of its entries begin
	Bytes      int64  `cbor:"6,keyasint"` // its length
	Codec      uint64 `cbor:"7,keyasint"`
	SizeLimit  uint32 `cbor:"8,keyasint"` // as its header says

	DataKey uint32 `cbor:"9,keyasint,omitempty"` // the number of the one that it is encrypted with
}

type openSegment struct {
	segment Segment
	reader  *raftlog.Reader
}

const (
	retainedPrefix  = spool.LocalPrefix + "shelf/"
	maxOpenSegments = 16 // files that stay open for their next reader
)

// NewSegment is that of a segment, which has so many bytes, and a data key.
func NewSegment(info types.SegmentInfo, bytes int64, key uint32) Segment {
	return Segment{ID: info.ID, BaseIndex: info.BaseIndex, MinIndex: info.MinIndex, MaxIndex: info.MaxIndex, IndexStart: info.IndexStart, Bytes: bytes, Codec: info.Codec, SizeLimit: info.SizeLimit, DataKey: key}
}

func (seg Segment) info() types.SegmentInfo {
	return types.SegmentInfo{ID: seg.ID, BaseIndex: seg.BaseIndex, MinIndex: seg.MinIndex, MaxIndex: seg.MaxIndex, IndexStart: seg.IndexStart, Codec: seg.Codec, SizeLimit: seg.SizeLimit}
}

// Name is that of the file in the folder.
func (seg Segment) Name() string { return segment.FileName(seg.info()) }

// Key is that of its row.
func (seg Segment) Key() []byte {
	return binary.BigEndian.AppendUint64([]byte(retainedPrefix), seg.MinIndex)
}

// MinLiveBytes is how much of the mail in a file has to wait for the file to be kept, and the mail
// not written anew: half of it, or almost all where room is short.
func (seg Segment) MinLiveBytes(lowSpace bool) int64 {
	if lowSpace {
		return seg.Bytes / 8 * 7
	}
	return seg.Bytes / 2
}

// OpenRetained reads the rows of the shelf in a folder and looks whether their files are there.
func OpenRetained(fsys host.FS, keys *atrest.Keys, dir string, state kv.Reader) (*Retained, error) {
	r := &Retained{fs: fsys, keys: keys, Dir: dir}
	var err error
	for k, v := range spool.ScanLocal(state, []byte(retainedPrefix), &err) {
		var seg Segment
		if derr := kv.Decode(v, &seg); derr != nil {
			return r, fmt.Errorf("retained segment record %q: %w", k, derr)
		}
		name := path.Join(r.Dir, seg.Name())
		switch info, serr := fsys.Stat(name); {
		case serr != nil:
			return r, fmt.Errorf("a retained segment with queued mail is missing: %w", serr)
		case info.Size() < seg.Bytes:
			return r, fmt.Errorf("retained segment %s holds queued mail, but has %d bytes instead of %d", name, info.Size(), seg.Bytes)
		}
		if seg.DataKey != 0 { // or its mail would be taken for damaged
			if _, err := keys.Derive(seg.DataKey, "log", nil); err != nil {
				return r, fmt.Errorf("retained segment %s holds queued mail: %w", name, err)
			}
		}
		r.segments = append(r.segments, seg)
	}
	return r, err
}

// RemoveOrphans removes files that no row names: a crash came before their row was durable, or
// after it went.
func (r *Retained) RemoveOrphans() error {
	names, err := r.fs.List(r.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		known := slices.ContainsFunc(r.segments, func(seg Segment) bool { return seg.Name() == name })
		if strings.HasSuffix(name, raftlog.Suffix) && !known {
			if err := r.removeFile(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeFile removes a file that nobody needs, and that another may have removed meanwhile.
func (r *Retained) removeFile(name string) error {
	if err := r.fs.Remove(path.Join(r.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// GetLog is that of raft.LogStore for entries in files on the shelf.
func (r *Retained) GetLog(index uint64, entry *raft.Log) error {
	reader, err := r.reader(index)
	if err != nil {
		return err
	}
	defer reader.Release()
	return reader.Entry(index, entry)
}

// reader gives the file with an entry, held for the caller.
func (r *Retained) reader(index uint64) (*raftlog.Reader, error) {
	r.mu.Lock()
	i, found := r.find(index)
	if !found {
		r.mu.Unlock()
		return nil, raft.ErrLogNotFound
	}
	seg := r.segments[i]
	if reader := r.cachedReader(seg); reader != nil {
		r.mu.Unlock()
		return reader, nil
	}
	r.mu.Unlock()
	reader, err := raftlog.OpenRetained(r.fs, r.keys, r.Dir, seg.info())
	if err != nil {
		if !r.Has(index) { // it left since: its mail is at home
			err = raft.ErrLogNotFound
		}
		return nil, err
	}
	reader.Acquire() // one for those to come, one for the caller
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = append(r.open, openSegment{seg, reader})
	if _, present := r.find(index); !present {
		r.closeIf(func(o openSegment) bool { return o.reader == reader })
	} else if len(r.open) > maxOpenSegments {
		oldest := r.open[0].reader
		r.closeIf(func(o openSegment) bool { return o.reader == oldest })
	}
	return reader, nil
}

// find is where the file with an entry stands in files. Call it with mu held, as the two
// below.
func (r *Retained) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(r.segments, index, func(seg Segment, index uint64) int {
		switch {
		case seg.MaxIndex < index:
			return -1
		case seg.MinIndex > index:
			return 1
		}
		return 0
	})
}

// cachedReader gives a file that is open, held for the caller; nil: it is not.
func (r *Retained) cachedReader(seg Segment) *raftlog.Reader {
	i := slices.IndexFunc(r.open, func(o openSegment) bool { return o.segment == seg })
	if i < 0 || !r.open[i].reader.Acquire() {
		return nil
	}
	o := r.open[i]
	r.open = append(slices.Delete(r.open, i, i+1), o)
	return o.reader
}

// closeIf lets go of files that are open. Nothing was written to them, so that one cannot be
// closed well says nothing.
func (r *Retained) closeIf(match func(openSegment) bool) {
	r.open = slices.DeleteFunc(r.open, func(o openSegment) bool {
		if match(o) {
			o.reader.Release()
			return true
		}
		return false
	})
}

// Has reports whether the file with an entry is on the shelf.
func (r *Retained) Has(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, found := r.find(index)
	return found
}

// Link puts a file of the log there, too.
func (r *Retained) Link(logDir string, seg Segment) error {
	if err := r.removeFile(seg.Name()); err != nil {
		return err
	}
	return r.fs.Link(path.Join(logDir, seg.Name()), path.Join(r.Dir, seg.Name()))
}

// Add puts a file there that was linked, and whose row is being written.
func (r *Retained) Add(seg Segment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i, _ := r.find(seg.MinIndex)
	r.segments = slices.Insert(r.segments, i, seg)
}

// Remove takes a file off the shelf that no row names any more. Whoever reads from it
// may end that.
func (r *Retained) Remove(seg Segment) error {
	r.mu.Lock()
	r.segments = slices.DeleteFunc(r.segments, func(other Segment) bool { return other == seg })
	r.closeIf(func(o openSegment) bool { return o.segment == seg })
	r.mu.Unlock()
	return r.removeFile(seg.Name())
}

// Clear is for when all rows were exchanged: none names a file any more.
func (r *Retained) Clear() error {
	r.mu.Lock()
	r.segments = nil
	r.closeIf(func(openSegment) bool { return true })
	r.mu.Unlock()
	return r.RemoveOrphans()
}

// NextBatch gives the next n files to look at, all of them in turn.
func (r *Retained) NextBatch(n int) []Segment {
	r.mu.Lock()
	defer r.mu.Unlock()
	n = min(n, len(r.segments))
	out := make([]Segment, 0, n)
	for range n {
		r.cursor = (r.cursor + 1) % len(r.segments)
		out = append(out, r.segments[r.cursor])
	}
	return out
}

// All gives the files, the oldest first.
func (r *Retained) All() []Segment {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.segments)
}

// Size is how many files there are and their bytes.
func (r *Retained) Size() (files int, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, seg := range r.segments {
		bytes += seg.Bytes
	}
	return len(r.segments), bytes
}

// Close closes the files that are open.
func (r *Retained) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeIf(func(openSegment) bool { return true })
}
