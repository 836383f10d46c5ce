package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"

	"github.com/hashicorp/raft"
)

var errChecksum = errors.New("its batch does not match its checksum")

// Verify compares the entries from first to last with the checksums of their batches on disk. It skips
// entries that GetLog returns from memory. The error is a *kv.DamageError for the entry bad, or
// raft.ErrLogNotFound if that entry has left the log.
func (l *Log) Verify(first, last uint64) (bad uint64, err error) {
	var checked *Reader
	var verifiedTo uint64 // last index of the batch most recently verified in checked
	var file *readWindow  // buffers the file of checked
	for index := first; index <= last && !l.cache.get(index, new(raft.Log)); index++ {
		r := l.segments.readerOf(index)
		if r != nil && r == checked && index <= verifiedTo {
			continue
		}
		if r == nil || index > r.durable.Load().last || !r.Acquire() {
			return index, raft.ErrLogNotFound
		}
		if r != checked {
			checked, file = r, &readWindow{f: r.file, buf: make([]byte, scanBufferBytes)}
		}
		verifiedTo, err = r.verifyBatch(file, index)
		r.Release()
		if err != nil {
			return index, &kv.DamageError{Part: fmt.Sprintf("Raft log entry %d", index), Err: err, Retry: func() error {
				_, err := l.Verify(index, index)
				return err
			}}
		}
	}
	return 0, nil
}

// readerOf returns the newest segment that begins at or before an entry, or nil if there is none.
func (s *segmentFiler) readerOf(index uint64) (newest *Reader) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range s.byID {
		if r := u.reader; r.info.BaseIndex <= index && (newest == nil || r.info.ID > newest.info.ID) {
			newest = r
		}
	}
	return newest
}

// verifyBatch checks the batch that contains an entry, and returns the batch's last entry.
func (r *Reader) verifyBatch(file *readWindow, index uint64) (last uint64, err error) {
	l, first := r.durable.Load(), index
	off, err := r.entryOffset(l, index-r.info.BaseIndex)
	if err != nil {
		return 0, err
	}
	for ; first > r.info.BaseIndex; first-- {
		var frame [frameHeaderLen]byte
		prevOff, err := r.entryOffset(l, first-1-r.info.BaseIndex)
		if err = errors.Join(err, readFull(r.file, frame[:], prevOff)); err != nil {
			return 0, err
		}
		if prevOff+frameHeaderLen+paddedLen(int64(binary.LittleEndian.Uint32(frame[4:]))) != off { // a commit frame lies between them
			break
		}
		off = prevOff
	}
	b, err := readBatch(file, off, first, first == r.info.BaseIndex, l.cipher.header)
	if err != nil {
		return 0, err
	}
	misplaced := func(p entryPos) bool { // the segment's index is in another batch
		off, err := r.entryOffset(l, p.index-r.info.BaseIndex)
		return err != nil || off+frameHeaderLen != p.offset
	}
	if !b.valid || b.last < index || slices.ContainsFunc(b.positions, misplaced) {
		return 0, errChecksum
	}
	return b.last, nil
}
