package dump

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// readAhead is the number of bytes that a Stream buffers, plus at most one record.
const readAhead = 256 << 10

// Source is the input of a Stream.
type Source struct {
	Cluster, Node string // owner of the state

	// Term is the Raft term, read after Snapshot was taken.
	Term uint64

	Snapshot *kv.Snapshot // the state to copy; the stream closes it
	Live     kv.Reader    // the current state, for chunks that are copied out of the log meanwhile
	Log      body.Log     // reads body chunks; should have its own cache

	// Omit, if not nil, selects FormatRefs. It reports whether the stream has only a reference to a chunk. It is
	// called twice for each chunk, and must return the same result.
	Omit func(ChunkRef) bool

	// Objects, if not nil, makes the stream a self-contained backup (remote.go).
	Objects *objscan.Reader

	CheckValid func() error        // fails if a state replacement has invalidated Snapshot
	OnClose    func(complete bool) // called by Close; complete means that the stream reached its end
}

// Stream is a reader that serializes a snapshot of the state. Close it promptly, because it keeps records that are
// deleted meanwhile on disk.
type Stream struct {
	Header   Header
	src      Source
	excluded []string // key prefixes to omit

	ctx    context.Context // for reads from the object store
	cancel context.CancelFunc

	next    func() (record, bool)
	stop    func()
	scanErr error // error of next

	buf        []byte
	offset     int // read position in buf
	bytesRead  int64
	sum        hash.Hash
	records    uint64
	lostChunks uint64
	err        error // io.EOF, or the error that ended the stream
	closed     bool
	sem        chan struct{} // capacity 1; serializes Read and Close
}

var _ io.ReadCloser = (*Stream)(nil)

// NewStream returns a stream of src. It first scans the sizes of all records, so that the total size is known in
// advance. Records with a key prefix in excluded are omitted. Excluding directory.LocalPartPrefix selects
// legacyFormat. After an error the source is closed.
func NewStream(src Source, excluded ...string) (s *Stream, err error) {
	s = &Stream{src: src, excluded: excluded, sum: sha256.New(), stop: func() {}, sem: make(chan struct{}, 1)}
	if s.ctx, s.cancel = context.WithCancel(context.Background()); src.Objects != nil {
		s.excluded = append(slices.Clone(excluded), string(body.RemoteKeys().From))
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	m, err := machine.Load(src.Snapshot)
	if err != nil {
		return s, err
	}
	format := Format
	if src.Omit != nil {
		format = FormatRefs
	} else if slices.Contains(excluded, directory.LocalPartPrefix) {
		format = legacyFormat
	}
	s.Header = Header{Format: format, DataFormat: DataFormat, Cluster: src.Cluster, Node: src.Node, Applied: m.Applied(), Now: m.Now(), Term: src.Term}
	s.Header.DataFormat = max(DataFormat, m.Protocol())
	prefetched, err := prefetch.Find(src.Snapshot)
	if err != nil {
		return s, err
	}
	records := src.records(prefetched, &s.scanErr)
	if s.inlinesRemote() {
		if s.Header.Bytes, err = s.measureRemote(); err != nil {
			return s, err
		}
	}
	hasRemote := s.Header.Bytes > 0
	if hasRemote {
		records = s.withRemote(records, &s.scanErr)
	}
	for k, v := range src.Snapshot.ScanSizes([]byte{0}, []byte{0xff}, body.LogPosBytes, &err) {
		if !s.includes(k) || prefetched.Contains(k) || hasRemote && s.isShadowed(k) {
			continue
		}
		if err := s.probe(k, v); err != nil {
			return s, err
		}
		length := v.Len
		if ref := src.omits(k, v); ref != nil {
			length = len(ref)
		} else if pos, ok := logPosToInline(k, v.Bytes); ok {
			length = 1 + int(pos.Len)
		}
		if length > maxValueBytes || len(k) > maxKeyBytes {
			return s, fmt.Errorf("record %q is too large to copy: %d bytes (limit %d)", k, length, maxValueBytes)
		}
		s.Header.Bytes += recordBytes(len(k), length)
	}
	if err == nil {
		err = src.CheckValid()
	}
	if err != nil {
		return s, err
	}
	s.next, s.stop = iter.Pull(records)
	s.add(s.Header.Encode())
	return s, nil
}

// probe reads the large values of the history, which ScanSizes skips. Damage that is found before the stream begins
// can be dropped, and the stream created again.
func (s *Stream) probe(key []byte, v kv.SizedValue) error {
	if v.Len < kv.MinBlobBytes || !machine.HistoryKeys().Contains(key) {
		return nil
	}
	_, err := s.src.Snapshot.Get(key)
	return err
}

// Info summarizes the part of the stream that has been read.
func (s *Stream) Info() Info { return s.Header.info(s.records, s.bytesRead, s.lostChunks) }

// includes reports whether a record is part of the stream.
func (s *Stream) includes(key []byte) bool {
	return !spool.IsLocalKey(key) && !slices.ContainsFunc(s.excluded, func(p string) bool { return bytes.HasPrefix(key, []byte(p)) })
}

// Size returns the length of the whole stream in bytes.
func (s *Stream) Size() int64 {
	return int64(len(s.Header.Encode())) + s.Header.Bytes + trailerBytes
}

// logPosToInline returns the log position in a chunk record, and whether the stream inlines that chunk. A chunk
// shorter than an encoded position is not inlined, because it could not be marked as lost. No command creates such
// a chunk.
func logPosToInline(key, value []byte) (body.LogPos, bool) {
	pos, ok := body.DecodeLogPos(key, value)
	return pos, ok && int(pos.Len) >= body.LogPosBytes && pos.Len < maxValueBytes
}

// Read implements io.Reader.
func (s *Stream) Read(p []byte) (int, error) {
	s.sem <- struct{}{}
	defer func() { <-s.sem }()
	for s.offset == len(s.buf) {
		if s.err != nil {
			return 0, s.err
		}
		s.buf, s.offset = s.buf[:0], 0
		if err := s.fill(); err != nil {
			s.buf, s.err = s.buf[:0], err
		}
	}
	n := copy(p, s.buf[s.offset:])
	s.offset += n
	s.bytesRead += int64(n)
	return n, nil
}

// fill appends the next records to buf, and the trailer after the last one.
func (s *Stream) fill() error {
	for len(s.buf) < readAhead {
		r, ok := s.next()
		switch {
		case s.scanErr != nil:
			return s.scanErr
		case !ok:
			trailer := binary.BigEndian.AppendUint64([]byte{kindEnd}, s.records)
			s.add(trailer)
			s.add(s.sum.Sum(nil))
			s.err = io.EOF
		case s.includes(r.key):
			if err := s.addRecord(r); err != nil {
				return err
			}
		}
		if !ok {
			break
		}
	}
	return s.src.CheckValid()
}

func (s *Stream) add(b []byte) {
	s.sum.Write(b)
	s.buf = append(s.buf, b...)
}

func (s *Stream) addRecord(r record) error {
	k, v := r.key, r.value
	kind, length := byte(kindRecord), len(v)
	pos, inLog := logPosToInline(k, v)
	if r.omitted {
		kind, inLog = kindRef, false
	}
	inLog = inLog && !r.lost
	var chunk []byte
	if inLog {
		length = 1 + int(pos.Len)
		var err error
		if chunk, err = s.src.readFromLog(k, pos); chunk == nil && err == nil {
			ref, _ := RefOf(k, kv.SizedValue{Len: len(v), Bytes: v})
			chunk, err = s.src.ReadUploaded(s.ctx, ref)
		}
		if err != nil {
			return err
		}
	}
	if inLog && chunk == nil || r.lost {
		kind = kindLost
		s.lostChunks++
	}
	start := len(s.buf)
	s.buf = append(s.buf, kind)
	s.buf = binary.AppendUvarint(s.buf, uint64(len(k)))
	s.buf = binary.AppendUvarint(s.buf, uint64(length))
	s.buf = append(s.buf, k...)
	switch {
	case !inLog:
		s.buf = append(s.buf, v...)
	case chunk != nil:
		s.buf = append(s.buf, body.EncodeInline(chunk)...)
	default:
		s.buf = append(s.buf, v...)
		s.buf = append(s.buf, make([]byte, length-len(v))...)
	}
	s.sum.Write(s.buf[start:])
	s.records++
	return nil
}

// readFromLog reads a chunk from the log, or from the live state if it has since been copied out. It returns nil if
// the chunk is unreadable, which includes a truncated chunk whose message has been deleted meanwhile.
func (src Source) readFromLog(key []byte, pos body.LogPos) ([]byte, error) {
	chunk, err := src.Log.Chunk(pos)
	if err == nil || mail.KindOf(err) == mail.Unavailable { // the log is closed
		return chunk, err
	}
	v, err := src.Live.Get(key)
	if err != nil && !kv.IsDamage(err) {
		return nil, err
	}
	chunk, ok := body.DecodeInline(key, v)
	if !ok || !pos.Matches(chunk) {
		return nil, nil
	}
	return chunk, nil
}

// Close implements io.Closer. It may be called at any time and waits for a Read.
func (s *Stream) Close() error {
	s.cancel()
	s.sem <- struct{}{}
	defer func() { <-s.sem }()
	if s.closed {
		return nil
	}
	s.closed = true
	s.stop()
	s.src.OnClose(s.err == io.EOF)
	s.err, s.buf, s.offset = io.ErrClosedPipe, nil, 0
	return s.src.Snapshot.Close()
}
