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

	"bsmtpd/cluster/atrest"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const scanBufferBytes = 256 << 10 // of a segment that are read at once

// indexRange is a range of them, both ends included.
type indexRange struct{ first, last uint64 }

func (r indexRange) String() string {
	if r.first == r.last {
		return fmt.Sprintf("entry %d", r.first)
	}
	return fmt.Sprintf("entries %d to %d", r.first, r.last)
}

// segmentCheck is what a look at one segment found. Whoever writes to it compares
// no checksum (segments.walk), and takes the first frame that he cannot
// understand for the place where the power failed: whatever stands behind is
// overwritten. A batch is only written when the one before is synced, so that is
// right where no good batch follows; everything else is damage.
type segmentCheck struct {
	info   types.SegmentInfo
	name   string // of the file
	keys   *atrest.Keys
	cipher *segmentCipher // nil: it has no good batch, or only a glance was taken

	withPositions bool       // places are wanted
	positions     []entryPos // of the entries in good batches; none where there was only a glance

	unverified []entryPos // of the entries in bad batches, as far as they can be told apart

	last        uint64 // the last entry of the last good batch; 0: there is none
	batchStart  int64  // where that batch begins; 0: it is the first, and the header belongs to it
	batchEnd    int64  // where that batch ends
	indexOffset int64  // where the places stand in that batch; 0: the segment is not full
	dataEnd     int64  // where the last byte behind that is not zero; at most end: nothing is there

	corrupt []indexRange // that cannot be read or are not what was written, with good ones behind
	failure string       // why the segment as a whole cannot be used
	torn    bool         // a frame in the middle cannot be understood: a writer stops there
}

// checkSegment looks at all batches of a segment, unless it is full and has no entry
// behind the one given: at such a one there is only a glance. The rows hold its
// entries, and to read all the mail in them would make a start long. Whoever reads
// that mail compares it with its own checksum (chunks).
func checkSegment(fsys host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo, afterIndex uint64, withPositions bool) segmentCheck {
	s := segmentCheck{info: info, name: segment.FileName(info), keys: keys, withPositions: withPositions}
	f, err := fsys.Open(path.Join(dir, s.name))
	if errors.Is(err, fs.ErrNotExist) {
		if s.isSealed() {
			s.failure = "it is missing"
		}
		return s // raft-wal makes the newest segment after its meta file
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

// nextIndex is the entry that should come after the last one.
func (s *segmentCheck) nextIndex() uint64 {
	if s.last == 0 {
		return s.info.BaseIndex
	}
	return s.last + 1
}

func (s *segmentCheck) checkSealed() {
	cut, _ := slices.BinarySearchFunc(s.positions, s.info.MaxIndex+1, func(p entryPos, index uint64) int { return cmp.Compare(p.index, index) })
	s.positions = s.positions[:cut] // others have taken the place of those behind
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

// quickCheck looks whether a full segment has its header and its length.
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

// batch is a try to read one.
type batch struct {
	valid       bool
	empty       bool // zeros, or the end of the file
	wellFormed  bool // the frames can be understood, but the checksum is another
	first, last uint64
	end         int64 // behind it; where not good, where reading ended
	indexOffset int64
	positions   []entryPos
}

// entryPos is where an entry stands in its segment, behind its frame's header.
type entryPos struct {
	index  uint64
	offset int64
	len    int64
}

// readBatch reads the batch at an offset, whose first entry is to be want; 0:
// whatever it is.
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
				b.last = want - 1 // only the places: the end of the log was to be cut off here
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

// readWindow is a piece of a file in memory, which moves along with the reading.
type readWindow struct {
	f      io.ReaderAt
	buf    []byte
	offset int64
	filled int
}

// bytes gives at most n bytes from an offset, at most scanBufferBytes, fewer at the end
// of the file. They are good until the next call.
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

// updateCRC adds n bytes to a checksum and says how many there were.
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

// findNextValidBatch looks for a good batch behind a bad one at an offset: one is only begun
// when all before it are synced, so it means that something was damaged later. A
// stranger's message could hold what looks like a batch with right numbers and
// checksum; with it a torn end would be refused, which is the safe side.
func (s *segmentCheck) findNextValidBatch(f *readWindow, off int64, bad batch) (batch, error) {
	acceptable := func(b batch) bool { return b.valid && b.first >= s.nextIndex() }
	// The frames are whole, or it is the commit frame that cannot be understood.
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

// nonZeroEnd is where the last byte that is not zero ends, from an offset on.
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
