package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"sync/atomic"

	"bsmtpd/cluster/atrest"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// MaxSegment is the most bytes that one has, but for the last write to it.
	MaxSegment = 64 << 20

	minSegment = 64 << 10 // of a log that is kept very short, as in tests
)

// SegmentBytes is how large the files are of a log of which so much is kept, and that is cut
// whenever so much has come: each takes a file descriptor and a part of the meta file.
func SegmentBytes(keep, between int64) int {
	return int(max(minSegment, min(max(keep/8, between/64), MaxSegment)))
}

// segments are the files of the log. raft-wal decides which there are, and what is in them is written and read
// here: its own writer copies each entry twice, and cannot encrypt.
type segments struct {
	*segment.Filer // lists and removes them
	files          walFS
	dir            string
	keys           *atrest.Keys
	end            atomic.Bool // see Log.EndTail
	read           sync.Pool   // memory of readers

	// Of whoever has the log's turn.
	storing []*raft.Log // the entries that raft-wal is given without their data, which it would copy
	memory  []byte      // of pen; nil until something is written

	mu   sync.Mutex // guards used
	used map[uint64]*usage
}

// usage is a file that is on the disk.
type usage struct {
	key    uint32 // of its data, or of those that are about to be written
	empty  bool   // none are
	reader *Reader
}

var _ types.SegmentFiler = (*segments)(nil)

func newSegments(files walFS, dir string, keys *atrest.Keys) *segments {
	return &segments{Filer: segment.NewFiler(dir, files), files: files, dir: dir, keys: keys, used: map[uint64]*usage{}}
}

// Open implements types.SegmentFiler.
func (s *segments) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	r, err := openFull(s.files.fs, s.keys, s.dir, info, &s.read)
	if err != nil {
		return nil, err
	}
	s.note(r)
	return r, nil
}

// Create implements types.SegmentFiler.
func (s *segments) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	out, err := s.files.Create(s.dir, segment.FileName(info), uint64(info.SizeLimit))
	if err != nil {
		return nil, err
	}
	return s.follow(info, out, layout{})
}

// RecoverTail implements types.SegmentFiler, for a segment that was checked and mended.
func (s *segments) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	out, err := s.files.OpenWriter(s.dir, segment.FileName(info))
	if err != nil {
		return nil, err
	}
	l, err := s.walk(out, info)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path.Join(s.dir, segment.FileName(info)), err), out.Close())
	}
	return s.follow(info, out, l)
}

// walk finds the entries of a segment that is not full. Behind the last batch there are zeros: see Mend.
func (s *segments) walk(file io.ReaderAt, info types.SegmentInfo) (l layout, err error) {
	f := &window{f: file, buf: make([]byte, lookBytes)}
	var places []uint32
	for at := int64(segmentHeaderLen); ; {
		frame, err := f.bytes(at, frameLen)
		if err != nil {
			return l, err
		}
		if len(frame) < frameLen || frame[0] != segment.FrameEntry && frame[0] != segment.FrameCommit {
			break
		}
		if frame[0] == segment.FrameEntry {
			places = append(places, uint32(at))
			at += frameLen + framed(int64(binary.LittleEndian.Uint32(frame[4:])))
			continue
		}
		at += frameLen
		l.end, l.places, l.last = at, places, info.BaseIndex+uint64(len(places))-1
	}
	if l.end == 0 {
		return l, nil
	}
	header, err := readHeader(file)
	if err == nil {
		l.lock, err = lockOf(s.keys, header, info)
	}
	return l, err
}

// follow gives the file that is written to a reader, which stays when it is full.
func (s *segments) follow(info types.SegmentInfo, out types.WritableFile, l layout) (types.SegmentWriter, error) {
	var f vfs.File
	err := s.files.Retry("the next Raft log segment", func() (err error) {
		f, err = s.files.fs.Open(path.Join(s.dir, segment.FileName(info)))
		return err
	})
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	t := &tail{Reader: newReader(f, info, l, &s.read), all: s, out: out}
	s.note(t.Reader)
	return t, nil
}

// Delete implements types.SegmentFiler.
func (s *segments) Delete(base, id uint64) error {
	err := s.Filer.Delete(base, id)
	if _, serr := s.files.fs.Stat(path.Join(s.dir, segment.FileName(types.SegmentInfo{BaseIndex: base, ID: id}))); err != nil && serr == nil {
		return err // it stays until the next start, and so does its key
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.used, id)
	return err
}

func (s *segments) note(r *Reader) {
	u := &usage{reader: r, empty: true}
	if l := r.durable.Load().lock; l != nil {
		u.key, u.empty = l.key, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used[r.info.ID] = u
}

// newLock chooses the key of a segment that gets its first entries. Whoever makes another key the current one and
// then asks which are in use hears of it.
func (s *segments) newLock(info types.SegmentInfo) (*lock, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.used[info.ID]
	u.key, u.empty = s.keys.Current(), false
	return newLock(s.keys, u.key, info)
}

// pen begins a batch at a place.
func (s *segments) pen(out io.WriterAt, at int64) pen {
	if s.memory == nil {
		s.memory = host.AlignedBuffer(int(min(penBytes, 2*s.files.segment)))
	}
	skip := int(at % host.BlockSize)
	return pen{out: out, random: s.keys.FillRandom, memory: s.memory, base: at - int64(skip), from: skip, to: skip, summed: skip, began: at}
}

// Key is the number of the data key of a segment; 0: it is in clear. false: nothing is written in it, or it is gone.
func (l *Log) Key(of types.SegmentInfo) (key uint32, ok bool) {
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	if u := l.files.used[of.ID]; u != nil && !u.empty {
		return u.key, true
	}
	return 0, false
}

// Keys gives the bytes of all segments by the number of their data key, one at least for each that is in use.
func (l *Log) Keys() map[uint32]int64 {
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	bytes := map[uint32]int64{}
	for _, u := range l.files.used {
		if !u.empty {
			bytes[u.key] += max(1, u.reader.durable.Load().end)
		}
	}
	return bytes
}
