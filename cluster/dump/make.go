package dump

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// readAhead is about how much is read ahead, beside one row.
const readAhead = 256 << 10

// Source is what a stream is made of.
type Source struct {
	Cluster, Node string // whose rows they are

	// Term is one in which the log is after the rows were frozen.
	Term uint64

	Frozen *kv.Snapshot // the rows; the stream closes it
	Now    kv.Reader    // the rows as they are meanwhile: what leaves the log comes there
	Log    body.Log     // with a memory of its own

	Lasts func() error   // an error: the rows that were frozen are others by now
	End   func(all bool) // is told when the stream is closed, and whether it was read to its end
}

// Copy is the sender's side of a stream: all rows as they were when they were
// frozen. Close it soon, for it keeps rows that are deleted meanwhile on the disk.
type Copy struct {
	Head    Head
	from    Source
	without []string // begin the keys of rows that are left out

	next func() (k, v []byte, ok bool)
	stop func()
	scan error // of next

	buf    []byte
	at     int // of what was read of buf
	given  int64
	sum    hash.Hash
	rows   uint64
	lost   uint64
	ended  error // io.EOF, or why it cannot go on
	closed bool
	turn   chan struct{} // 1 deep: holds a token while it is read or closed
}

var _ io.ReadCloser = (*Copy)(nil)

// Make begins a stream. It returns after a look at the lengths of all rows: how long
// it will be is known before its first byte. Rows whose keys begin with one of without are
// left out. Where those of local parts are, it has the former format. After an error the
// source is closed.
func Make(from Source, without ...string) (s *Copy, err error) {
	s = &Copy{from: from, without: without, sum: sha256.New(), stop: func() {}, turn: make(chan struct{}, 1)}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	m, err := machine.Load(from.Frozen)
	if err != nil {
		return s, err
	}
	format := Format
	if slices.Contains(without, directory.LocalPartPrefix) {
		format = former
	}
	s.Head = Head{Format: format, Data: DataFormat, Cluster: from.Cluster, Node: from.Node, Applied: m.Applied(), Now: m.Now(), Term: from.Term}
	s.Head.Data = max(DataFormat, m.Protocol())
	for k, v := range from.Frozen.ScanSizes([]byte{0}, []byte{0xff}, body.LogPosBytes, &err) {
		if !s.takes(k) {
			continue
		}
		if err := s.probe(k, v); err != nil {
			return s, err
		}
		length := v.Len
		if at, ok := inlined(k, v.Bytes); ok {
			length = 1 + int(at.Len)
		}
		if length > maxValue || len(k) > maxKey {
			return s, fmt.Errorf("record %q is too large to copy: %d bytes (limit %d)", k, length, maxValue)
		}
		s.Head.Bytes += recordBytes(len(k), length)
	}
	if err == nil {
		err = from.Lasts()
	}
	if err != nil {
		return s, err
	}
	s.next, s.stop = iter.Pull2(from.Frozen.Scan([]byte{0}, []byte{0xff}, &s.scan))
	s.add(s.Head.Encode())
	return s, nil
}

// probe reads the large values of the history, which Sizes skips. Damage that is found before the
// stream begins can be dropped, and the stream made again.
func (s *Copy) probe(key []byte, v kv.SizedValue) error {
	if v.Len < kv.MinBlobBytes || !machine.HistoryKeys().Contains(key) {
		return nil
	}
	_, err := s.from.Frozen.Get(key)
	return err
}

// Info says what was read of the stream.
func (s *Copy) Info() Info { return s.Head.info(s.rows, s.given, s.lost) }

// takes reports whether a row is part of the stream.
func (s *Copy) takes(key []byte) bool {
	return !spool.IsLocalKey(key) && !slices.ContainsFunc(s.without, func(p string) bool { return bytes.HasPrefix(key, []byte(p)) })
}

// Size is the length of the whole stream in bytes.
func (s *Copy) Size() int64 {
	return int64(len(s.Head.Encode())) + s.Head.Bytes + trailerBytes
}

// inlined reports whether a row's chunk is fetched from the log for the stream. One
// that is shorter than its place, which no command makes, could not be said to be
// lost.
func inlined(key, value []byte) (body.LogPos, bool) {
	at, ok := body.DecodeLogPos(key, value)
	return at, ok && int(at.Len) >= body.LogPosBytes && at.Len < maxValue
}

// Read implements io.Reader.
func (s *Copy) Read(p []byte) (int, error) {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	for s.at == len(s.buf) {
		if s.ended != nil {
			return 0, s.ended
		}
		s.buf, s.at = s.buf[:0], 0
		if err := s.fill(); err != nil {
			s.buf, s.ended = s.buf[:0], err
		}
	}
	n := copy(p, s.buf[s.at:])
	s.at += n
	s.given += int64(n)
	return n, nil
}

// fill puts the next rows into buf, and the trailer behind the last.
func (s *Copy) fill() error {
	for len(s.buf) < readAhead {
		k, v, ok := s.next()
		switch {
		case s.scan != nil:
			return s.scan
		case !ok:
			end := binary.BigEndian.AppendUint64([]byte{kindEnd}, s.rows)
			s.add(end)
			s.add(s.sum.Sum(nil))
			s.ended = io.EOF
		case s.takes(k):
			if err := s.row(k, v); err != nil {
				return err
			}
		}
		if !ok {
			break
		}
	}
	return s.from.Lasts()
}

func (s *Copy) add(b []byte) {
	s.sum.Write(b)
	s.buf = append(s.buf, b...)
}

func (s *Copy) row(k, v []byte) error {
	kind, length := byte(kindRow), len(v)
	at, placed := inlined(k, v)
	var chunk []byte
	if placed {
		length = 1 + int(at.Len)
		var err error
		if chunk, err = s.fetch(k, at); err != nil {
			return err
		}
	}
	if placed && chunk == nil {
		kind = kindLost
		s.lost++
	}
	from := len(s.buf)
	s.buf = append(s.buf, kind)
	s.buf = binary.AppendUvarint(s.buf, uint64(len(k)))
	s.buf = binary.AppendUvarint(s.buf, uint64(length))
	s.buf = append(s.buf, k...)
	switch {
	case !placed:
		s.buf = append(s.buf, v...)
	case chunk != nil:
		s.buf = append(s.buf, body.EncodeInline(chunk)...)
	default:
		s.buf = append(s.buf, v...)
		s.buf = append(s.buf, make([]byte, length-len(v))...)
	}
	s.sum.Write(s.buf[from:])
	s.rows++
	return nil
}

// fetch gives a chunk from the log, or from its row if it was brought home meanwhile;
// nil: it cannot be read. Nobody may need it any more: then its row is gone by now.
func (s *Copy) fetch(key []byte, at body.LogPos) ([]byte, error) {
	chunk, err := s.from.Log.Chunk(at)
	if err == nil || mail.KindOf(err) == mail.Unavailable { // the log is closed
		return chunk, err
	}
	v, err := s.from.Now.Get(key)
	if err != nil && !kv.IsDamage(err) {
		return nil, err
	}
	chunk, ok := body.DecodeInline(key, v)
	if !ok || !at.Matches(chunk) {
		return nil, nil
	}
	return chunk, nil
}

// Close implements io.Closer. It may be called at any time and waits for a Read.
func (s *Copy) Close() error {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.closed {
		return nil
	}
	s.closed = true
	s.stop()
	s.from.End(s.ended == io.EOF)
	s.ended, s.buf, s.at = io.ErrClosedPipe, nil, 0
	return s.from.Frozen.Close()
}
