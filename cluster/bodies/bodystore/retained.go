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

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// Retained is the set of log segments that were kept after truncation because most of their mail is still queued.
// Retention avoids writing long-queued mail a second time. The chunk records keep pointing to the log entries.
//
// A segment is retained by hard-linking its file and writing a Segment record. The log is truncated only when both
// are durable. When little of a segment is live, that part is copied out to the state store and the record is
// deleted; the file is deleted once that is durable. After a crash, a file without a record is therefore either
// still in the log or unneeded, whereas a record without its file means damage.
type Retained struct {
	fs   host.FS
	keys *atrest.Keys
	Dir  string // directory of the retained files

	mu       sync.Mutex    // guards the fields below; never held during blocking operations
	segments []Segment     // sorted by index; the ranges do not overlap
	open     []openSegment // least recently used first
	cursor   int           // position of NextBatch in segments
}

// Segment is the state store record of a retained segment.
type Segment struct {
	ID         uint64 `cbor:"1,keyasint"` // forms the file name together with BaseIndex, as in the log
	BaseIndex  uint64 `cbor:"2,keyasint"`
	MinIndex   uint64 `cbor:"3,keyasint"` // first entry
	MaxIndex   uint64 `cbor:"4,keyasint"` // last entry
	IndexStart uint64 `cbor:"5,keyasint"` // file offset of the table of entry offsets
	Bytes      int64  `cbor:"6,keyasint"` // file size
	Codec      uint64 `cbor:"7,keyasint"`
	SizeLimit  uint32 `cbor:"8,keyasint"` // as in types.SegmentInfo

	DataKey uint32 `cbor:"9,keyasint,omitempty"` // ID of its data key; 0 for plaintext
}

// openSegment is a cached reader of a retained segment.
type openSegment struct {
	segment Segment
	reader  *raftlog.Reader
}

const (
	retainedPrefix  = spool.LocalPrefix + "shelf/"
	maxOpenSegments = 16 // readers that are kept open for reuse
)

// NewSegment returns the record for a log segment with the given file size and data key ID.
func NewSegment(info types.SegmentInfo, bytes int64, key uint32) Segment {
	return Segment{ID: info.ID, BaseIndex: info.BaseIndex, MinIndex: info.MinIndex, MaxIndex: info.MaxIndex, IndexStart: info.IndexStart, Bytes: bytes, Codec: info.Codec, SizeLimit: info.SizeLimit, DataKey: key}
}

func (seg Segment) info() types.SegmentInfo {
	return types.SegmentInfo{ID: seg.ID, BaseIndex: seg.BaseIndex, MinIndex: seg.MinIndex, MaxIndex: seg.MaxIndex, IndexStart: seg.IndexStart, Codec: seg.Codec, SizeLimit: seg.SizeLimit}
}

// Name returns the segment's file name.
func (seg Segment) Name() string { return segment.FileName(seg.info()) }

// Key returns the key of the segment's record.
func (seg Segment) Key() []byte {
	return binary.BigEndian.AppendUint64([]byte(retainedPrefix), seg.MinIndex)
}

// MinLiveBytes returns how much live mail the segment must hold to be retained instead of copied out: half its
// size, or seven eighths if disk space is low.
func (seg Segment) MinLiveBytes(lowSpace bool) int64 {
	if lowSpace {
		return seg.Bytes / 8 * 7
	}
	return seg.Bytes / 2
}

// OpenRetained loads the Segment records from state, and checks that their files in dir exist and are complete.
// If the only fault is that some are not, the error is a *MissingError and the result is usable.
func OpenRetained(fsys host.FS, keys *atrest.Keys, dir string, state kv.Reader) (*Retained, error) {
	r := &Retained{fs: fsys, keys: keys, Dir: dir}
	var err error
	var missing MissingError
	for k, v := range spool.ScanLocal(state, []byte(retainedPrefix), &err) {
		var seg Segment
		if derr := kv.Decode(v, &seg); derr != nil {
			return r, fmt.Errorf("retained segment record %q: %w", k, derr)
		}
		name := path.Join(r.Dir, seg.Name())
		switch info, serr := fsys.Stat(name); {
		case errors.Is(serr, fs.ErrNotExist):
			missing.add(seg, fmt.Errorf("a retained segment with queued mail is missing: %w", serr))
		case serr != nil:
			return r, fmt.Errorf("a retained segment with queued mail is inaccessible: %w", serr)
		case info.Size() < seg.Bytes:
			missing.add(seg, fmt.Errorf("retained segment %s holds queued mail, but has %d bytes instead of %d", name, info.Size(), seg.Bytes))
		}
		if seg.DataKey != 0 { // without the key, its mail would be mistaken for corrupt
			if _, err := keys.Derive(seg.DataKey, "log", nil); err != nil {
				return r, fmt.Errorf("retained segment %s holds queued mail: %w", name, err)
			}
		}
		r.segments = append(r.segments, seg)
	}
	if err == nil && missing.first != nil {
		err = &missing
	}
	return r, err
}

// MissingError reports retained segments whose files are missing or truncated.
type MissingError struct {
	Segments []Segment
	first    error // describes Segments[0]
}

func (e *MissingError) add(seg Segment, err error) {
	if e.Segments = append(e.Segments, seg); e.first == nil {
		e.first = err
	}
}

func (e *MissingError) Error() string { return e.first.Error() }
func (e *MissingError) Unwrap() error { return e.first }

// RemoveOrphans deletes segment files that have no record. They are left by a crash before the record became
// durable or after it was deleted.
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

// removeFile deletes a file, which may already have been deleted concurrently.
func (r *Retained) removeFile(name string) error {
	if err := r.fs.Remove(path.Join(r.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// data reads the data of an entry in a retained segment; see raftlog.Reader.Data.
func (r *Retained) data(index uint64, buf *[]byte) ([]byte, error) {
	reader, err := r.reader(index)
	if err != nil {
		return nil, err
	}
	defer reader.Release()
	return reader.Data(index, buf)
}

// reader returns a reader for the segment that contains index. The caller must release it.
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
		if !r.Has(index) { // released meanwhile, so its mail is in the state store
			err = raft.ErrLogNotFound
		}
		return nil, err
	}
	reader.Acquire() // one reference for the cache and one for the caller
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

// find returns the position in r.segments of the segment that contains index. The caller must hold mu.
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

// cachedReader acquires and returns the open reader of a segment, or returns nil. The caller must hold mu.
func (r *Retained) cachedReader(seg Segment) *raftlog.Reader {
	i := slices.IndexFunc(r.open, func(o openSegment) bool { return o.segment == seg })
	if i < 0 || !r.open[i].reader.Acquire() {
		return nil
	}
	o := r.open[i]
	r.open = append(slices.Delete(r.open, i, i+1), o)
	return o.reader
}

// closeIf releases the matching cached readers. Close errors are ignored, because the files were only read. The
// caller must hold mu.
func (r *Retained) closeIf(match func(openSegment) bool) {
	r.open = slices.DeleteFunc(r.open, func(o openSegment) bool {
		if match(o) {
			o.reader.Release()
			return true
		}
		return false
	})
}

// Has reports whether a retained segment contains the entry with the given index.
func (r *Retained) Has(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, found := r.find(index)
	return found
}

// Find returns the retained segment that contains the entry with the given index.
func (r *Retained) Find(index uint64) (Segment, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i, found := r.find(index); found {
		return r.segments[i], true
	}
	return Segment{}, false
}

// Link hard-links a segment file from logDir into r.Dir.
func (r *Retained) Link(logDir string, seg Segment) error {
	if err := r.removeFile(seg.Name()); err != nil {
		return err
	}
	return r.fs.Link(path.Join(logDir, seg.Name()), path.Join(r.Dir, seg.Name()))
}

// Add registers a segment that has been linked and whose record is being written.
func (r *Retained) Add(seg Segment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i, _ := r.find(seg.MinIndex)
	r.segments = slices.Insert(r.segments, i, seg)
}

// Remove unregisters a segment that has no record, and deletes its file. Reads in progress can finish.
func (r *Retained) Remove(seg Segment) error {
	r.mu.Lock()
	r.segments = slices.DeleteFunc(r.segments, func(other Segment) bool { return other == seg })
	r.closeIf(func(o openSegment) bool { return o.segment == seg })
	r.mu.Unlock()
	return r.removeFile(seg.Name())
}

// Reset registers the segments of a state that a snapshot has installed, in place of all others. RemoveOrphans then
// deletes the files of those others.
func (r *Retained) Reset(segments []Segment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.segments = slices.Clone(segments)
	r.closeIf(func(openSegment) bool { return true })
}

// NextBatch returns up to n segments, cycling through all of them over successive calls.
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

// All returns the retained segments, oldest first.
func (r *Retained) All() []Segment {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.segments)
}

// Size returns the number and total size of the retained segments.
func (r *Retained) Size() (files int, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, seg := range r.segments {
		bytes += seg.Bytes
	}
	return len(r.segments), bytes
}

// Close closes the cached readers.
func (r *Retained) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeIf(func(openSegment) bool { return true })
}
