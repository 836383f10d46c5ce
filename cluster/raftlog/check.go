package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/host"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// CheckResult is what a look at the whole log found.
type CheckResult struct {
	fs            host.FS
	dir           string
	meta          walMeta
	segments      []segmentCheck
	Synced        uint64 // the last entry that is known to have been synced; 0: it is not known
	MarkerProblem string // what is wrong with the file that says so; empty: nothing
}

// First is the first entry of the log, or 0.
func (c *CheckResult) First() uint64 {
	if c.Last() == 0 {
		return 0
	}
	return c.segments[0].info.MinIndex
}

// Last is the last entry of the log, or 0.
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

// Bounds are where it begins and ends.
func (c *CheckResult) Bounds() Bounds {
	return Bounds{c.First(), c.Last(), decodeTerm(c.meta.Stable[CurrentTermKey])}
}

// GetLog reads an entry of a log that nobody writes to. It knows those in segments
// that were read whole: see Check.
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

// readEntry reads the entry at a place of the segment.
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

// tail is the segment that is written to, or nil.
func (c *CheckResult) tail() *segmentCheck {
	if n := len(c.segments); n > 0 && !c.segments[n-1].isSealed() {
		return &c.segments[n-1]
	}
	return nil
}

// SegmentCount is how many there are.
func (c *CheckResult) SegmentCount() int { return len(c.segments) }

// TornBytes is how many bytes stand behind the last entry, of a write that was never
// completed.
func (c *CheckResult) TornBytes() int64 {
	if t := c.tail(); t != nil && t.dataEnd > t.batchEnd {
		return t.dataEnd - t.batchEnd
	}
	return 0
}

// Check looks at the log in dir and changes nothing. Segments with entries behind
// the one given are read whole, and the others glanced at (checkSegment); with 0 all
// are read.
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

// Problems are the reasons not to go on with this log. All commands up to an entry
// stand in the rows for sure, and may be damaged here; harmless says so then. Bodies
// among them may still stand here alone: whoever reads one hears that it is damaged.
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

// Repair makes a sound log ready for raft-wal, which leaves three things as the end
// of a process left them. What was written last may not be on the disk yet, and
// would be applied and noted as synced all the same: see again. What follows the last batch would be read as frames once new
// batches have been written over its beginning, so it is zeroed. And a segment
// that was full when its end was not yet noted takes no entry any more, so that
// the node would stop at the first: the end is noted and the next segment begun.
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

// resyncLastBatch makes the last batch and the names in the log's folder durable. The
// process may have been killed before its fsync. Or that failed, and now the kernel
// takes for clean what it could not write: a sync alone would do nothing, so the
// same bytes are written once more. One batch is enough, for the next is only
// written when that before it is synced.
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
