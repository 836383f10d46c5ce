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

const lookBytes = 256 << 10 // of a segment that are read at once

// entries is a range of them, both ends included.
type entries struct{ first, last uint64 }

func (e entries) String() string {
	if e.first == e.last {
		return fmt.Sprintf("entry %d", e.first)
	}
	return fmt.Sprintf("entries %d to %d", e.first, e.last)
}

// segmentCheck is what a look at one segment found. Whoever writes to it compares
// no checksum (segments.walk), and takes the first frame that he cannot
// understand for the place where the power failed: whatever stands behind is
// overwritten. A batch is only written when the one before is synced, so that is
// right where no good batch follows; everything else is damage.
type segmentCheck struct {
	info types.SegmentInfo
	name string // of the file
	keys *atrest.Keys
	lock *lock // nil: it has no good batch, or only a glance was taken

	wanted bool         // places are wanted
	places []entryPlace // of the entries in good batches; none where there was only a glance

	unchecked []entryPlace // of the entries in bad batches, as far as they can be told apart

	last  uint64 // the last entry of the last good batch; 0: there is none
	begin int64  // where that batch begins; 0: it is the first, and the header belongs to it
	end   int64  // where that batch ends
	index int64  // where the places stand in that batch; 0: the segment is not full
	rest  int64  // where the last byte behind that is not zero; at most end: nothing is there

	bad  []entries // that cannot be read or are not what was written, with good ones behind
	fail string    // why the segment as a whole cannot be used
	torn bool      // a frame in the middle cannot be understood: a writer stops there
}

// checkSegment looks at all batches of a segment, unless it is full and has no entry
// behind the one given: at such a one there is only a glance. The rows hold its
// entries, and to read all the mail in them would make a start long. Whoever reads
// that mail compares it with its own checksum (chunks).
func checkSegment(files host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo, behind uint64, places bool) segmentCheck {
	s := segmentCheck{info: info, name: segment.FileName(info), keys: keys, wanted: places}
	f, err := files.Open(path.Join(dir, s.name))
	if errors.Is(err, fs.ErrNotExist) {
		if s.sealed() {
			s.fail = "it is missing"
		}
		return s // raft-wal makes the newest segment after its meta file
	}
	if err == nil {
		defer f.Close()
		if s.sealed() && info.MaxIndex <= behind {
			if err = s.glance(f); err == nil {
				return s
			}
		} else {
			err = s.read(f)
		}
	}
	if err != nil {
		s.fail = "it cannot be read: " + err.Error()
		return s
	}
	if s.sealed() {
		s.checkSealed()
	}
	return s
}

func (s *segmentCheck) sealed() bool { return !s.info.SealTime.IsZero() }

// next is the entry that should come after the last one.
func (s *segmentCheck) next() uint64 {
	if s.last == 0 {
		return s.info.BaseIndex
	}
	return s.last + 1
}

func (s *segmentCheck) checkSealed() {
	cut, _ := slices.BinarySearchFunc(s.places, s.info.MaxIndex+1, func(p entryPlace, index uint64) int { return cmp.Compare(p.index, index) })
	s.places = s.places[:cut] // others have taken the place of those behind
	if s.last < s.info.MaxIndex {
		s.bad = append(s.bad, entries{s.next(), s.info.MaxIndex})
	} else if len(s.bad) == 0 && s.info.IndexStart != uint64(s.index) {
		s.fail = "its index offset does not match the Raft log's meta file"
	}
}

func (s *segmentCheck) read(file io.ReaderAt) error {
	head, err := readHeader(file)
	if err != nil {
		return err
	}
	f := &window{f: file, buf: make([]byte, lookBytes)}
	for at, first := int64(segmentHeaderLen), true; ; first = false {
		b, err := readBatch(f, at, s.next(), first, head[:])
		if err != nil {
			return err
		}
		if !b.good {
			if b.nothing {
				break
			}
			if s.wanted {
				s.unchecked = append(s.unchecked, b.places...)
			}
			if b, err = s.resume(f, at, b); err != nil {
				return err
			}
			if !b.good {
				break
			}
			s.bad = append(s.bad, entries{s.next(), max(b.first-1, s.next())})
		}
		s.begin = s.end
		if s.wanted {
			s.places = append(s.places, b.places...)
		}
		s.last, s.end, s.index, at = b.last, b.end, b.index, b.end
	}
	if s.last != 0 {
		if s.lock, err = lockOf(s.keys, head, s.info); err != nil {
			s.fail = err.Error()
		}
	}
	if s.sealed() {
		return nil
	}
	s.rest, err = lastByte(f, s.end)
	return err
}

// glance looks whether a full segment has its header and its length.
func (s *segmentCheck) glance(f vfs.File) error {
	head, err := readHeader(f)
	if err != nil {
		return err
	}
	if _, err := lockOf(s.keys, head, s.info); err != nil {
		s.fail = err.Error()
	}
	stat, err := f.Stat()
	if err == nil && uint64(stat.Size()) < s.info.IndexStart {
		s.fail = fmt.Sprintf("it ends after %d bytes, but its entries should end at %d", stat.Size(), s.info.IndexStart)
	}
	s.last = s.info.MaxIndex
	return err
}

// batch is a try to read one.
type batch struct {
	good        bool
	nothing     bool // zeros, or the end of the file
	whole       bool // the frames can be understood, but the checksum is another
	first, last uint64
	end         int64 // behind it; where not good, where reading ended
	index       int64
	places      []entryPlace
}

// entryPlace is where an entry stands in its segment, behind its frame's header.
type entryPlace struct {
	index uint64
	at    int64
	len   int64
}

// readBatch reads the batch at an offset, whose first entry is to be want; 0:
// whatever it is.
func readBatch(f *window, at int64, want uint64, first bool, head []byte) (batch, error) {
	b := batch{end: at, first: want}
	sum := uint32(0)
	if first {
		sum = crc32.Update(0, castagnoli, head)
	}
	for {
		frame, err := f.bytes(b.end, frameLen)
		if err != nil {
			return b, err
		}
		if len(frame) < frameLen || [frameLen]byte(frame) == [frameLen]byte{} {
			b.nothing = b.end == at
			return b, nil
		}
		n := int64(binary.LittleEndian.Uint32(frame[4:]))
		kind, strange := frame[0], frame[1]|frame[2]|frame[3] != 0
		switch {
		case kind == segment.FrameCommit && !strange:
			b.end += frameLen
			if b.last == 0 && b.index != 0 && want != 0 {
				b.last = want - 1 // only the places: the end of the log was to be cut off here
			}
			b.whole = b.last != 0
			b.good = b.whole && uint32(n) == sum
			return b, nil
		case kind != segment.FrameEntry && kind != segment.FrameIndex, strange, n > maxFrame:
			return b, nil
		}
		sum = crc32.Update(sum, castagnoli, frame)
		if kind == segment.FrameIndex {
			b.index = b.end + frameLen
		} else {
			text, err := f.bytes(b.end+frameLen, int(min(n, binary.MaxVarintLen64)))
			if err != nil {
				return b, err
			}
			index, used := binary.Uvarint(text)
			if used <= 0 || want != 0 && index != want {
				return b, nil
			}
			if b.last == 0 {
				b.first = index
			}
			b.last, want = index, index+1
			b.places = append(b.places, entryPlace{index, b.end + frameLen, n})
		}
		padded := framed(n)
		if n, err := f.sum(b.end+frameLen, padded, &sum); err != nil || n < padded {
			return b, err
		}
		b.end += frameLen + padded
	}
}

// window is a piece of a file in memory, which moves along with the reading.
type window struct {
	f    io.ReaderAt
	buf  []byte
	at   int64
	have int
}

// bytes gives at most n bytes from an offset, at most lookBytes, fewer at the end
// of the file. They are good until the next call.
func (w *window) bytes(at int64, n int) ([]byte, error) {
	if at < w.at || at+int64(n) > w.at+int64(w.have) {
		have, err := w.f.ReadAt(w.buf, at)
		if err != nil && err != io.EOF {
			return nil, err
		}
		w.at, w.have = at, have
	}
	b := w.buf[at-w.at : w.have]
	return b[:min(n, len(b))], nil
}

// sum adds n bytes to a checksum and says how many there were.
func (w *window) sum(at, n int64, sum *uint32) (int64, error) {
	var done int64
	for done < n {
		b, err := w.bytes(at+done, int(min(n-done, lookBytes)))
		if err != nil || len(b) == 0 {
			return done, err
		}
		*sum = crc32.Update(*sum, castagnoli, b)
		done += int64(len(b))
	}
	return done, nil
}

// resume looks for a good batch behind a bad one at an offset: one is only begun
// when all before it are synced, so it means that something was damaged later. A
// stranger's message could hold what looks like a batch with right numbers and
// checksum; with it a torn end would be refused, which is the safe side.
func (s *segmentCheck) resume(f *window, at int64, bad batch) (batch, error) {
	acceptable := func(b batch) bool { return b.good && b.first >= s.next() }
	// The frames are whole, or it is the commit frame that cannot be understood.
	for _, next := range []int64{bad.end, bad.end + frameLen} {
		if b, err := readBatch(f, next, 0, false, nil); err != nil || acceptable(b) {
			s.torn = s.torn || !bad.whole
			return b, err
		}
	}
	for ; ; at += frameLen {
		frame, err := f.bytes(at, frameLen)
		if err != nil || len(frame) < frameLen {
			return batch{}, err
		}
		if [4]byte(frame) != [4]byte{segment.FrameCommit} {
			continue
		}
		if b, err := readBatch(f, at+frameLen, 0, false, nil); err != nil || acceptable(b) {
			s.torn = true
			return b, err
		}
	}
}

// lastByte is where the last byte that is not zero ends, from an offset on.
func lastByte(f *window, from int64) (int64, error) {
	last := from
	for at := from; ; {
		b, err := f.bytes(at, lookBytes)
		if err != nil || len(b) == 0 {
			return last, err
		}
		if used := len(bytes.TrimRight(b, "\x00")); used > 0 {
			last = at + int64(used)
		}
		at += int64(len(b))
	}
}
