package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// CheckResult describes the condition of a log on disk, as found by Check.
type CheckResult struct {
	fs            host.FS
	dir           string
	meta          walMeta
	segments      []segmentCheck
	Synced        uint64 // last index known to have been synced; 0 if unknown
	MarkerProblem string // why the sync marker file is unusable; empty if it is valid
}

// First returns the first index of the log, or 0 if it is empty.
func (c *CheckResult) First() uint64 {
	if c.Last() == 0 {
		return 0
	}
	return c.segments[0].info.MinIndex
}

// Last returns the last index of the log, or 0 if it is empty.
func (c *CheckResult) Last() uint64 {
	for _, s := range slices.Backward(c.segments) {
		if s.isSealed() {
			return s.info.MaxIndex
		}
		if s.last != 0 {
			return s.last
		}
	}
	return 0
}

// Bounds returns the log's index range and term.
func (c *CheckResult) Bounds() Bounds {
	return Bounds{c.First(), c.Last(), decodeTerm(c.meta.Stable[CurrentTermKey])}
}

// GetLog reads an entry of a log that is not being written. It finds only entries in segments that Check read in
// full, with withPositions set.
func (c *CheckResult) GetLog(index uint64, dst *raft.Log) error {
	for _, s := range c.segments {
		i, found := slices.BinarySearchFunc(s.positions, index, func(p entryPos, index uint64) int { return cmp.Compare(p.index, index) })
		if !found || index < s.info.MinIndex {
			continue
		}
		return s.readEntry(c.fs, c.dir, s.positions[i], dst)
	}
	return raft.ErrLogNotFound
}

// readEntry reads, decrypts and decodes the segment's entry at pos.
func (s *segmentCheck) readEntry(fsys host.FS, dir string, pos entryPos, dst *raft.Log) error {
	if s.cipher == nil {
		return fmt.Errorf("%s: %s", s.name, s.failure)
	}
	f, err := fsys.Open(path.Join(dir, s.name))
	if err != nil {
		return err
	}
	b := make([]byte, pos.len)
	_, err = f.ReadAt(b, pos.offset)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if b, err = s.cipher.decrypt(b); err != nil {
		return err
	}
	return (&wal.BinaryCodec{}).Decode(b, dst)
}

// tail returns the unsealed last segment, or nil if there is none.
func (c *CheckResult) tail() *segmentCheck {
	if n := len(c.segments); n > 0 && !c.segments[n-1].isSealed() {
		return &c.segments[n-1]
	}
	return nil
}

// SegmentCount returns the number of segments in the log.
func (c *CheckResult) SegmentCount() int { return len(c.segments) }

// TornBytes returns the number of bytes that an incomplete write left after the last valid batch.
func (c *CheckResult) TornBytes() int64 {
	if t := c.tail(); t != nil && t.dataEnd > t.batchEnd {
		return t.dataEnd - t.batchEnd
	}
	return 0
}

// Check inspects the log in dir without modifying it. It reads the tail and all segments with entries after
// afterIndex in full, so 0 reads everything. Other segments get only a quick check (see checkSegment). If
// withPositions is set, it records the entry positions that GetLog needs.
func Check(fsys host.FS, keys *atrest.Keys, dir string, afterIndex uint64, withPositions bool) (*CheckResult, error) {
	c := &CheckResult{fs: fsys, dir: dir}
	m := metaFile{fs: fsys}
	if _, err := m.Load(dir); err != nil {
		return nil, err
	}
	c.meta = m.meta
	for i, info := range c.meta.State.Segments {
		if info.SealTime.IsZero() && i+1 < len(c.meta.State.Segments) {
			return nil, fmt.Errorf("%s is damaged: segment %d is unsealed but is not the last", m.name, info.ID)
		}
		c.segments = append(c.segments, checkSegment(fsys, keys, dir, info, afterIndex, withPositions))
	}
	var err error
	c.Synced, c.MarkerProblem, err = readMarker(fsys, dir)
	return c, err
}

// Problems returns the defects that make the log unusable, and separately the harmless ones. Damage to entries up
// to snapshotIndex can be harmless because their commands are durable in the state store. Such entries may still
// hold the only copy of a message body. That damage is reported when the body is read.
func (c *CheckResult) Problems(snapshotIndex uint64) (problems, harmless []string) {
	for i, s := range c.segments {
		name := path.Join(c.dir, s.name)
		if s.failure != "" {
			problems = append(problems, fmt.Sprintf("%s: %s", name, s.failure))
			continue
		}
		if i > 0 && c.segments[i-1].info.MaxIndex+1 != s.info.BaseIndex {
			problems = append(problems, fmt.Sprintf("%s begins with entry %d, but the previous segment ends with entry %d",
				name, s.info.BaseIndex, c.segments[i-1].info.MaxIndex))
		}
		for _, bad := range s.corrupt {
			msg := fmt.Sprintf("%s: unreadable or corrupt data in %s, followed by valid entries", name, bad)
			switch {
			case bad.last < s.info.MinIndex, bad.last <= snapshotIndex && (s.isSealed() || !s.torn):
				harmless = append(harmless, msg)
			default:
				problems = append(problems, msg)
			}
		}
	}
	if last := c.Last(); last < c.Synced {
		problems = append(problems, fmt.Sprintf("the Raft log in %s ends with entry %d, but entry %d was synced", c.dir, last, c.Synced))
	}
	return problems, harmless
}

// Repair prepares a log that has no Problems for opening, and describes the repairs it made. It handles three
// effects of a crash that raft-wal ignores:
//
//   - The last batch may not be on disk yet, but would be applied and recorded as synced. Repair syncs it (see
//     resyncLastBatch).
//   - Bytes after the last batch would be parsed as frames once new batches had partly overwritten them. Repair
//     zeroes them.
//   - A full segment that the meta file does not yet list as sealed accepts no entries, so the first append would
//     stop the node. Repair records it as sealed and adds the next segment.
func (c *CheckResult) Repair() (repairs []string, err error) {
	t := c.tail()
	if t == nil {
		return nil, nil
	}
	if err := c.resyncLastBatch(t); err != nil {
		return nil, fmt.Errorf("sync the end of %s: %w", path.Join(c.dir, t.name), err)
	}
	if t.dataEnd > t.batchEnd {
		if err := c.zeroTornTail(t); err != nil {
			return nil, fmt.Errorf("clear the torn end of %s: %w", path.Join(c.dir, t.name), err)
		}
		repairs = append(repairs, fmt.Sprintf("%s: discarded %d bytes of an incomplete write after entry %d", t.name, t.dataEnd-t.batchEnd, c.Last()))
	}
	if t.indexOffset == 0 {
		return repairs, nil
	}
	state := c.meta.State
	state.Segments = slices.Clone(state.Segments)
	sealed := &state.Segments[len(state.Segments)-1]
	sealed.SealTime, sealed.MaxIndex, sealed.IndexStart = time.Now(), t.last, uint64(t.indexOffset)
	next := types.SegmentInfo{ID: state.NextSegmentID, BaseIndex: t.last + 1, MinIndex: t.last + 1,
		SizeLimit: sealed.SizeLimit, Codec: sealed.Codec, CreateTime: sealed.SealTime}
	state.NextSegmentID++
	state.Segments = append(state.Segments, next)
	m := metaFile{fs: c.fs, name: path.Join(c.dir, metaFileName), meta: c.meta}
	if err := m.CommitState(state); err != nil {
		return repairs, fmt.Errorf("seal Raft log segment %s: %w", t.name, err)
	}
	return append(repairs, fmt.Sprintf("%s was full; %s is next", t.name, segment.FileName(next))), nil
}

// resyncLastBatch makes the last batch and the log's directory entries durable. The process may have been killed
// before its fsync. The fsync may also have failed, after which the kernel treats the unwritten pages as clean.
// Another sync would then do nothing, so the same bytes are rewritten first. One batch is enough, because a batch
// is written only after the previous one is synced.
func (c *CheckResult) resyncLastBatch(t *segmentCheck) error {
	if c.Last() <= c.Synced || t.last == 0 {
		return host.SyncDir(c.fs, c.dir)
	}
	f, err := c.fs.OpenReadWrite(path.Join(c.dir, t.name), writeCategory)
	if err != nil {
		return err
	}
	buf := make([]byte, scanBufferBytes)
	for off := t.batchStart; off < t.batchEnd && err == nil; off += scanBufferBytes {
		b := buf[:min(scanBufferBytes, t.batchEnd-off)]
		if _, err = f.ReadAt(b, off); err == nil || err == io.EOF {
			_, err = f.WriteAt(b, off)
		}
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), host.SyncDir(c.fs, c.dir))
}

func (c *CheckResult) zeroTornTail(t *segmentCheck) error {
	f, err := c.fs.OpenReadWrite(path.Join(c.dir, t.name), writeCategory)
	if err != nil {
		return err
	}
	zeros := make([]byte, scanBufferBytes)
	for off := t.batchEnd; off < t.dataEnd && err == nil; off += scanBufferBytes {
		_, err = f.WriteAt(zeros[:min(scanBufferBytes, t.dataEnd-off)], off)
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
