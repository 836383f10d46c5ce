package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"sync/atomic"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// MaxSegmentBytes is the largest segment size limit. The last write to a segment may exceed the limit.
	MaxSegmentBytes = 64 << 20

	minSegmentBytes = 64 << 10 // for very short logs, as in tests
)

// SegmentBytes returns the segment size for a log that keeps retain bytes and is compacted after every compactEvery
// bytes. The size grows with both, because each segment costs a file descriptor and space in the meta file.
func SegmentBytes(retain, compactEvery int64) int {
	return int(max(minSegmentBytes, min(max(retain/8, compactEvery/64), MaxSegmentBytes)))
}

// segmentFiler creates, opens and deletes segment files for raft-wal, which decides which segments exist. It
// supplies this package's reader and writer, because raft-wal's writer copies each entry twice and cannot encrypt.
type segmentFiler struct {
	*segment.Filer // lists and deletes segments
	files          walFS
	dir            string
	keys           *atrest.Keys
	sealRequested  atomic.Bool // see Log.RequestSeal
	readPool       sync.Pool   // read buffers

	// pending and writeBuf are guarded by Log.sem.
	pending  []*raft.Log // the entries being stored; raft-wal gets stubs, because it would copy the data
	writeBuf []byte      // batchWriter's buffer; nil until the first write

	mu   sync.Mutex // guards byID
	byID map[uint64]*segmentState
}

// segmentState tracks the data key and reader of a segment that exists on disk.
type segmentState struct {
	keyID  uint32 // key of the data that has been or is about to be written
	empty  bool   // no write has started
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

// RecoverTail implements types.SegmentFiler. The segment must have been checked and repaired.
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

// scanTail finds the entries of an unsealed segment. It relies on CheckResult.Repair having zeroed everything after
// the last batch.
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

// newWriter returns a writer for the tail segment. It opens the file again for a Reader, which remains open after
// the segment is sealed.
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
		return err // the file remains until the next start, so its key is still in use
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

// newCipher selects the current data key for a segment's first write. It records the key under s.mu, so a caller
// that rotates the key and then lists the keys in use cannot miss it.
func (s *segmentFiler) newCipher(info types.SegmentInfo) (*segmentCipher, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seg := s.byID[info.ID]
	seg.keyID, seg.empty = s.keys.Current(), false
	return newSegmentCipher(s.keys, seg.keyID, info)
}

// newBatchWriter starts a batch at file offset off.
func (s *segmentFiler) newBatchWriter(out io.WriterAt, off int64) batchWriter {
	if s.writeBuf == nil {
		s.writeBuf = host.AlignedBuffer(int(min(writeBufferBytes, 2*s.files.segmentBytes)))
	}
	skip := int(off % host.BlockSize)
	return batchWriter{out: out, random: s.keys.FillRandom, buf: s.writeBuf, base: off - int64(skip), start: skip, end: skip, crcEnd: skip, batchStart: off}
}

// SegmentKey returns the ID of a segment's data key, or 0 if the segment is unencrypted. ok is false if the segment
// is empty or has been deleted.
func (l *Log) SegmentKey(info types.SegmentInfo) (key uint32, ok bool) {
	l.segments.mu.Lock()
	defer l.segments.mu.Unlock()
	if seg := l.segments.byID[info.ID]; seg != nil && !seg.empty {
		return seg.keyID, true
	}
	return 0, false
}

// BytesByKey returns the total size of the segments for each data key ID. Every key in use has a size of at least
// 1.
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

// ReadPart is Reader.ReadPart for the newest segment that can contain index.
func (l *Log) ReadPart(index uint64, offset int64, p []byte) error {
	var newest *Reader
	l.segments.mu.Lock()
	for _, s := range l.segments.byID {
		if s.reader == nil || s.reader.info.BaseIndex > index {
			continue
		}
		if newest == nil || s.reader.info.ID > newest.info.ID {
			newest = s.reader
		}
	}
	l.segments.mu.Unlock()
	if newest == nil {
		return types.ErrNotFound
	}
	return newest.ReadPart(index, offset, p)
}
