package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const scanBufferBytes = 256 << 10 // read size when scanning a segment

// indexRange is an inclusive range of log indexes.
type indexRange struct{ first, last uint64 }

func (r indexRange) String() string {
	if r.first == r.last {
		return fmt.Sprintf("entry %d", r.first)
	}
	return fmt.Sprintf("entries %d to %d", r.first, r.last)
}

// segmentCheck is the result of checking one segment.
//
// The check is needed because the writer (segmentFiler.scanTail) verifies no checksums. It treats the first invalid
// frame as a torn write and overwrites everything after it. A batch is written only after the previous one is
// synced, so this is correct only if no valid batch follows. Anything else is corruption.
type segmentCheck struct {
	info   types.SegmentInfo
	name   string // file name
	keys   *atrest.Keys
	cipher *segmentCipher // nil if there is no valid batch, or after a quick check

	withPositions bool       // record entry positions
	positions     []entryPos // entries in valid batches; empty after a quick check

	unverified []entryPos // entries in invalid batches, as far as their frames can be parsed

	last        uint64 // last index in the last valid batch; 0 if there is none
	batchStart  int64  // offset of the last valid batch; 0 for the first, which includes the header
	batchEnd    int64  // end offset of the last valid batch
	indexOffset int64  // offset of the segment index in that batch; 0 if the segment is not full
	dataEnd     int64  // offset after the last nonzero byte; at most batchEnd if only zeros follow

	corrupt []indexRange // unreadable or altered entries that are followed by valid ones
	failure string       // why the whole segment is unusable; empty if it is usable
	torn    bool         // an invalid frame precedes valid batches; the writer would stop there
}

// checkSegment verifies all batches of a segment. A sealed segment with no entries after afterIndex gets only a
// quick check: its entries are already in the state store, and reading all the mail in them would slow down
// startup. Message bodies have their own checksums, which the body store verifies on reading.
func checkSegment(fsys host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo, afterIndex uint64, withPositions bool) segmentCheck {
	s := segmentCheck{info: info, name: segment.FileName(info), keys: keys, withPositions: withPositions}
	f, err := fsys.Open(path.Join(dir, s.name))
	if errors.Is(err, fs.ErrNotExist) {
		if s.isSealed() {
			s.failure = "it is missing"
		}
		return s // raft-wal creates the newest segment after updating the meta file
	}
	if err == nil {
		defer f.Close()
		if s.isSealed() && info.MaxIndex <= afterIndex {
			if err = s.quickCheck(f); err == nil {
				return s
			}
		} else {
			err = s.read(f)
		}
	}
	if err != nil {
		s.failure = "it cannot be read: " + err.Error()
		return s
	}
	if s.isSealed() {
		s.checkSealed()
	}
	return s
}

func (s *segmentCheck) isSealed() bool { return !s.info.SealTime.IsZero() }

// nextIndex returns the index expected after the last valid entry.
func (s *segmentCheck) nextIndex() uint64 {
	if s.last == 0 {
		return s.info.BaseIndex
	}
	return s.last + 1
}

func (s *segmentCheck) checkSealed() {
	cut, _ := slices.BinarySearchFunc(s.positions, s.info.MaxIndex+1, func(p entryPos, index uint64) int { return cmp.Compare(p.index, index) })
	s.positions = s.positions[:cut] // entries after MaxIndex were truncated and replaced
	if s.last < s.info.MaxIndex {
		s.corrupt = append(s.corrupt, indexRange{s.nextIndex(), s.info.MaxIndex})
	} else if len(s.corrupt) == 0 && s.info.IndexStart != uint64(s.indexOffset) {
		s.failure = "its index offset does not match the Raft log's meta file"
	}
}

func (s *segmentCheck) read(file io.ReaderAt) error {
	header, err := readHeader(file)
	if err != nil {
		return err
	}
	f := &readWindow{f: file, buf: make([]byte, scanBufferBytes)}
	for off, first := int64(segmentHeaderLen), true; ; first = false {
		b, err := readBatch(f, off, s.nextIndex(), first, header[:])
		if err != nil {
			return err
		}
		if !b.valid {
			if b.empty {
				break
			}
			if s.withPositions {
				s.unverified = append(s.unverified, b.positions...)
			}
			if b, err = s.findNextValidBatch(f, off, b); err != nil {
				return err
			}
			if !b.valid {
				break
			}
			s.corrupt = append(s.corrupt, indexRange{s.nextIndex(), max(b.first-1, s.nextIndex())})
		}
		s.batchStart = s.batchEnd
		if s.withPositions {
			s.positions = append(s.positions, b.positions...)
		}
		s.last, s.batchEnd, s.indexOffset, off = b.last, b.end, b.indexOffset, b.end
	}
	if s.last != 0 {
		if s.cipher, err = cipherFromHeader(s.keys, header, s.info); err != nil {
			s.failure = err.Error()
		}
	}
	if s.isSealed() {
		return nil
	}
	s.dataEnd, err = nonZeroEnd(f, s.batchEnd)
	return err
}

// quickCheck verifies only the header and file size of a sealed segment.
func (s *segmentCheck) quickCheck(f vfs.File) error {
	header, err := readHeader(f)
	if err != nil {
		return err
	}
	if _, err := cipherFromHeader(s.keys, header, s.info); err != nil {
		s.failure = err.Error()
	}
	stat, err := f.Stat()
	if err == nil && uint64(stat.Size()) < s.info.IndexStart {
		s.failure = fmt.Sprintf("it ends after %d bytes, but its entries should end at %d", stat.Size(), s.info.IndexStart)
	}
	s.last = s.info.MaxIndex
	return err
}

// batch is the result of an attempt to read one batch of entries.
type batch struct {
	valid       bool
	empty       bool // only zeros or EOF were found
	wellFormed  bool // the frames parse, even if the checksum does not match
	first, last uint64
	end         int64 // offset after the batch; if it is invalid, where parsing stopped
	indexOffset int64
	positions   []entryPos
}

// entryPos locates an entry in its segment, excluding the frame header.
type entryPos struct {
	index  uint64
	offset int64
	len    int64
}

// readBatch reads the batch at off. Its first index must be want, unless want is 0. If first is set, the checksum
// also covers the segment header.
func readBatch(f *readWindow, off int64, want uint64, first bool, header []byte) (batch, error) {
	b := batch{end: off, first: want}
	sum := uint32(0)
	if first {
		sum = crc32.Update(0, castagnoli, header)
	}
	for {
		frame, err := f.bytes(b.end, frameHeaderLen)
		if err != nil {
			return b, err
		}
		if len(frame) < frameHeaderLen || [frameHeaderLen]byte(frame) == [frameHeaderLen]byte{} {
			b.empty = b.end == off
			return b, nil
		}
		n := int64(binary.LittleEndian.Uint32(frame[4:]))
		kind, malformed := frame[0], frame[1]|frame[2]|frame[3] != 0
		switch {
		case kind == segment.FrameCommit && !malformed:
			b.end += frameHeaderLen
			if b.last == 0 && b.indexOffset != 0 && want != 0 {
				b.last = want - 1 // an index-only batch, written when the log's tail was truncated
			}
			b.wellFormed = b.last != 0
			b.valid = b.wellFormed && uint32(n) == sum
			return b, nil
		case kind != segment.FrameEntry && kind != segment.FrameIndex, malformed, n > maxFrame:
			return b, nil
		}
		sum = crc32.Update(sum, castagnoli, frame)
		if kind == segment.FrameIndex {
			b.indexOffset = b.end + frameHeaderLen
		} else {
			prefix, err := f.bytes(b.end+frameHeaderLen, int(min(n, binary.MaxVarintLen64)))
			if err != nil {
				return b, err
			}
			index, used := binary.Uvarint(prefix)
			if used <= 0 || want != 0 && index != want {
				return b, nil
			}
			if b.last == 0 {
				b.first = index
			}
			b.last, want = index, index+1
			b.positions = append(b.positions, entryPos{index, b.end + frameHeaderLen, n})
		}
		padded := paddedLen(n)
		if n, err := f.updateCRC(b.end+frameHeaderLen, padded, &sum); err != nil || n < padded {
			return b, err
		}
		b.end += frameHeaderLen + padded
	}
}

// readWindow buffers a sliding window of a file.
type readWindow struct {
	f      io.ReaderAt
	buf    []byte
	offset int64
	filled int
}

// bytes returns n bytes at off, or fewer at the end of the file, and never more than scanBufferBytes. The slice is
// valid until the next call.
func (w *readWindow) bytes(off int64, n int) ([]byte, error) {
	if off < w.offset || off+int64(n) > w.offset+int64(w.filled) {
		filled, err := w.f.ReadAt(w.buf, off)
		if err != nil && err != io.EOF {
			return nil, err
		}
		w.offset, w.filled = off, filled
	}
	b := w.buf[off-w.offset : w.filled]
	return b[:min(n, len(b))], nil
}

// updateCRC adds up to n bytes at off to sum, and returns the number of bytes read.
func (w *readWindow) updateCRC(off, n int64, sum *uint32) (int64, error) {
	var done int64
	for done < n {
		b, err := w.bytes(off+done, int(min(n-done, scanBufferBytes)))
		if err != nil || len(b) == 0 {
			return done, err
		}
		*sum = crc32.Update(*sum, castagnoli, b)
		done += int64(len(b))
	}
	return done, nil
}

// findNextValidBatch searches for a valid batch after the invalid one at off. A batch is started only after all
// earlier ones are synced, so finding one proves corruption rather than a torn write. A crafted message could
// imitate a batch with the right indexes and checksum. A torn tail would then be rejected as corrupt, which errs on
// the safe side.
func (s *segmentCheck) findNextValidBatch(f *readWindow, off int64, bad batch) (batch, error) {
	acceptable := func(b batch) bool { return b.valid && b.first >= s.nextIndex() }
	// First assume that all frames are intact, or that only the commit frame is invalid.
	for _, next := range []int64{bad.end, bad.end + frameHeaderLen} {
		if b, err := readBatch(f, next, 0, false, nil); err != nil || acceptable(b) {
			s.torn = s.torn || !bad.wellFormed
			return b, err
		}
	}
	for ; ; off += frameHeaderLen {
		frame, err := f.bytes(off, frameHeaderLen)
		if err != nil || len(frame) < frameHeaderLen {
			return batch{}, err
		}
		if [4]byte(frame) != [4]byte{segment.FrameCommit} {
			continue
		}
		if b, err := readBatch(f, off+frameHeaderLen, 0, false, nil); err != nil || acceptable(b) {
			s.torn = true
			return b, err
		}
	}
}

// nonZeroEnd returns the offset after the file's last nonzero byte, or from if only zeros follow that offset.
func nonZeroEnd(f *readWindow, from int64) (int64, error) {
	last := from
	for off := from; ; {
		b, err := f.bytes(off, scanBufferBytes)
		if err != nil || len(b) == 0 {
			return last, err
		}
		if used := len(bytes.TrimRight(b, "\x00")); used > 0 {
			last = off + int64(used)
		}
		off += int64(len(b))
	}
}
