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
	// MaxSegmentBytes is the most bytes that one has, but for the last write to it.
	MaxSegmentBytes = 64 << 20

	minSegmentBytes = 64 << 10 // of a log that is kept very short, as in tests
)

// SegmentBytes is how large the files are of a log of which so much is kept, and that is cut
// whenever so much has come: each takes a file descriptor and a part of the meta file.
func SegmentBytes(retain, compactEvery int64) int {
	return int(max(minSegmentBytes, min(max(retain/8, compactEvery/64), MaxSegmentBytes)))
}

// segmentFiler are the files of the log. raft-wal decides which there are, and what is in them is written and read
// here: its own writer copies each entry twice, and cannot encrypt.
type segmentFiler struct {
	*segment.Filer // lists and removes them
	files          walFS
	dir            string
	keys           *atrest.Keys
	sealRequested  atomic.Bool // see Log.EndTail
	readPool       sync.Pool   // memory of readers

	// Of whoever has the log's turn.
	pending  []*raft.Log // the entries that raft-wal is given without their data, which it would copy
	writeBuf []byte      // of pen; nil until something is written

	mu   sync.Mutex // guards used
	byID map[uint64]*segmentState
}

// segmentState is a file that is on the disk.
type segmentState struct {
	keyID  uint32 // of its data, or of those that are about to be written
	empty  bool   // none are
	reader *Reader
}

var _ types.SegmentFiler = (*segmentFiler)(nil)

func newSegmentFiler(fsys walFS, dir string, keys *atrest.Keys) *segmentFiler {
	return &segmentFiler{Filer: segment.NewFiler(dir, fsys), files: fsys, dir: dir, keys: keys, byID: map[uint64]*segmentState{}}
}

// Open implements types.SegmentFiler.
func (s *segmentFiler) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	r, err := openSealed(s.files.fs, s.keys, s.dir, info, &s.readPool)
	if err != nil {
		return nil, err
	}
	s.track(r)
	return r, nil
}

// Create implements types.SegmentFiler.
func (s *segmentFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	out, err := s.files.Create(s.dir, segment.FileName(info), uint64(info.SizeLimit))
	if err != nil {
		return nil, err
	}
	return s.newWriter(info, out, layout{})
}

// RecoverTail implements types.SegmentFiler, for a segment that was checked and mended.
func (s *segmentFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	out, err := s.files.OpenWriter(s.dir, segment.FileName(info))
	if err != nil {
		return nil, err
	}
	l, err := s.scanTail(out, info)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path.Join(s.dir, segment.FileName(info)), err), out.Close())
	}
	return s.newWriter(info, out, l)
}

// scanTail finds the entries of a segment that is not full. Behind the last batch there are zeros: see Mend.
func (s *segmentFiler) scanTail(file io.ReaderAt, info types.SegmentInfo) (l layout, err error) {
	f := &readWindow{f: file, buf: make([]byte, scanBufferBytes)}
	var offsets []uint32
	for off := int64(segmentHeaderLen); ; {
		frame, err := f.bytes(off, frameHeaderLen)
		if err != nil {
			return l, err
		}
		if len(frame) < frameHeaderLen || frame[0] != segment.FrameEntry && frame[0] != segment.FrameCommit {
			break
		}
		if frame[0] == segment.FrameEntry {
			offsets = append(offsets, uint32(off))
			off += frameHeaderLen + paddedLen(int64(binary.LittleEndian.Uint32(frame[4:])))
			continue
		}
		off += frameHeaderLen
		l.end, l.offsets, l.last = off, offsets, info.BaseIndex+uint64(len(offsets))-1
	}
	if l.end == 0 {
		return l, nil
	}
	header, err := readHeader(file)
	if err == nil {
		l.cipher, err = cipherFromHeader(s.keys, header, info)
	}
	return l, err
}

// newWriter gives the file that is written to a reader, which stays when it is full.
func (s *segmentFiler) newWriter(info types.SegmentInfo, out types.WritableFile, l layout) (types.SegmentWriter, error) {
	var f vfs.File
	err := s.files.Retry("the next Raft log segment", func() (err error) {
		f, err = s.files.fs.Open(path.Join(s.dir, segment.FileName(info)))
		return err
	})
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	t := &tailWriter{Reader: newReader(f, info, l, &s.readPool), filer: s, out: out}
	s.track(t.Reader)
	return t, nil
}

// Delete implements types.SegmentFiler.
func (s *segmentFiler) Delete(base, id uint64) error {
	err := s.Filer.Delete(base, id)
	if _, serr := s.files.fs.Stat(path.Join(s.dir, segment.FileName(types.SegmentInfo{BaseIndex: base, ID: id}))); err != nil && serr == nil {
		return err // it stays until the next start, and so does its key
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byID, id)
	return err
}

func (s *segmentFiler) track(r *Reader) {
	seg := &segmentState{reader: r, empty: true}
	if l := r.durable.Load().cipher; l != nil {
		seg.keyID, seg.empty = l.keyID, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID[r.info.ID] = seg
}

// newCipher chooses the key of a segment that gets its first entries. Whoever makes another key the current one and
// then asks which are in use hears of it.
func (s *segmentFiler) newCipher(info types.SegmentInfo) (*segmentCipher, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seg := s.byID[info.ID]
	seg.keyID, seg.empty = s.keys.Current(), false
	return newSegmentCipher(s.keys, seg.keyID, info)
}

// newBatchWriter begins a batch at a place.
func (s *segmentFiler) newBatchWriter(out io.WriterAt, off int64) batchWriter {
	if s.writeBuf == nil {
		s.writeBuf = host.AlignedBuffer(int(min(writeBufferBytes, 2*s.files.segmentBytes)))
	}
	skip := int(off % host.BlockSize)
	return batchWriter{out: out, random: s.keys.FillRandom, buf: s.writeBuf, base: off - int64(skip), start: skip, end: skip, crcEnd: skip, batchStart: off}
}

// SegmentKey is the number of the data key of a segment; 0: it is in clear. false: nothing is written in it, or it is gone.
func (l *Log) SegmentKey(info types.SegmentInfo) (key uint32, ok bool) {
	l.segments.mu.Lock()
	defer l.segments.mu.Unlock()
	if seg := l.segments.byID[info.ID]; seg != nil && !seg.empty {
		return seg.keyID, true
	}
	return 0, false
}

// BytesByKey gives the bytes of all segments by the number of their data key, one at least for each that is in use.
func (l *Log) BytesByKey() map[uint32]int64 {
	l.segments.mu.Lock()
	defer l.segments.mu.Unlock()
	bytes := map[uint32]int64{}
	for _, seg := range l.segments.byID {
		if !seg.empty {
			bytes[seg.keyID] += max(1, seg.reader.durable.Load().end)
		}
	}
	return bytes
}
