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

// Checked is what a look at the whole log found.
type Checked struct {
	fs       host.FS
	dir      string
	meta     walMeta
	segments []segmentCheck
	Synced   uint64 // the last entry that is known to have been synced; 0: it is not known
	Mark     string // what is wrong with the file that says so; empty: nothing
}

// First is the first entry of the log, or 0.
func (l *Checked) First() uint64 {
	if l.Last() == 0 {
		return 0
	}
	return l.segments[0].info.MinIndex
}

// Last is the last entry of the log, or 0.
func (l *Checked) Last() uint64 {
	for _, s := range slices.Backward(l.segments) {
		if s.sealed() {
			return s.info.MaxIndex
		}
		if s.last != 0 {
			return s.last
		}
	}
	return 0
}

// Ends are where it begins and ends.
func (l *Checked) Ends() Ends {
	return Ends{l.First(), l.Last(), termOf(l.meta.Stable[CurrentTerm])}
}

// GetLog reads an entry of a log that nobody writes to. It knows those in segments
// that were read whole: see Check.
func (l *Checked) GetLog(index uint64, into *raft.Log) error {
	for _, s := range l.segments {
		i, found := slices.BinarySearchFunc(s.places, index, func(p entryPlace, index uint64) int { return cmp.Compare(p.index, index) })
		if !found || index < s.info.MinIndex {
			continue
		}
		return s.readEntry(l.fs, l.dir, s.places[i], into)
	}
	return raft.ErrLogNotFound
}

// readEntry reads the entry at a place of the segment.
func (s *segmentCheck) readEntry(files host.FS, dir string, place entryPlace, into *raft.Log) error {
	if s.lock == nil {
		return fmt.Errorf("%s: %s", s.name, s.fail)
	}
	f, err := files.Open(path.Join(dir, s.name))
	if err != nil {
		return err
	}
	b := make([]byte, place.len)
	_, err = f.ReadAt(b, place.at)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if b, err = s.lock.open(b); err != nil {
		return err
	}
	return (&wal.BinaryCodec{}).Decode(b, into)
}

// tail is the segment that is written to, or nil.
func (l *Checked) tail() *segmentCheck {
	if n := len(l.segments); n > 0 && !l.segments[n-1].sealed() {
		return &l.segments[n-1]
	}
	return nil
}

// Files is how many there are.
func (l *Checked) Files() int { return len(l.segments) }

// Unfinished is how many bytes stand behind the last entry, of a write that was never
// completed.
func (l *Checked) Unfinished() int64 {
	if t := l.tail(); t != nil && t.rest > t.end {
		return t.rest - t.end
	}
	return 0
}

// Check looks at the log in dir and changes nothing. Segments with entries behind
// the one given are read whole, and the others glanced at (checkSegment); with 0 all
// are read.
func Check(files host.FS, keys *atrest.Keys, dir string, behind uint64, places bool) (*Checked, error) {
	l := &Checked{fs: files, dir: dir}
	m := metaFile{fs: files}
	if _, err := m.Load(dir); err != nil {
		return nil, err
	}
	l.meta = m.meta
	for i, info := range l.meta.State.Segments {
		if info.SealTime.IsZero() && i+1 < len(l.meta.State.Segments) {
			return nil, fmt.Errorf("%s is damaged: segment %d is unsealed but is not the last", m.name, info.ID)
		}
		l.segments = append(l.segments, checkSegment(files, keys, dir, info, behind, places))
	}
	var err error
	l.Synced, l.Mark, err = readMark(files, dir)
	return l, err
}

// Problems are the reasons not to go on with this log. All commands up to an entry
// stand in the rows for sure, and may be damaged here; harmless says so then. Bodies
// among them may still stand here alone: whoever reads one hears that it is damaged.
func (l *Checked) Problems(covered uint64) (problems, harmless []string) {
	for i, s := range l.segments {
		name := path.Join(l.dir, s.name)
		if s.fail != "" {
			problems = append(problems, fmt.Sprintf("%s: %s", name, s.fail))
			continue
		}
		if i > 0 && l.segments[i-1].info.MaxIndex+1 != s.info.BaseIndex {
			problems = append(problems, fmt.Sprintf("%s begins with entry %d, but the previous segment ends with entry %d",
				name, s.info.BaseIndex, l.segments[i-1].info.MaxIndex))
		}
		for _, bad := range s.bad {
			text := fmt.Sprintf("%s: unreadable or corrupt data in %s, followed by valid entries", name, bad)
			switch {
			case bad.last < s.info.MinIndex, bad.last <= covered && (s.sealed() || !s.torn):
				harmless = append(harmless, text)
			default:
				problems = append(problems, text)
			}
		}
	}
	if last := l.Last(); last < l.Synced {
		problems = append(problems, fmt.Sprintf("the Raft log in %s ends with entry %d, but entry %d was synced", l.dir, last, l.Synced))
	}
	return problems, harmless
}

// Mend makes a sound log ready for raft-wal, which leaves three things as the end
// of a process left them. What was written last may not be on the disk yet, and
// would be applied and noted as synced all the same: see again. What follows the last batch would be read as frames once new
// batches have been written over its beginning, so it is zeroed. And a segment
// that was full when its end was not yet noted takes no entry any more, so that
// the node would stop at the first: the end is noted and the next segment begun.
func (l *Checked) Mend() (done []string, err error) {
	t := l.tail()
	if t == nil {
		return nil, nil
	}
	if err := l.again(t); err != nil {
		return nil, fmt.Errorf("sync the end of %s: %w", path.Join(l.dir, t.name), err)
	}
	if t.rest > t.end {
		if err := l.zero(t); err != nil {
			return nil, fmt.Errorf("clear the torn end of %s: %w", path.Join(l.dir, t.name), err)
		}
		done = append(done, fmt.Sprintf("%s: discarded %d bytes of an incomplete write after entry %d", t.name, t.rest-t.end, l.Last()))
	}
	if t.index == 0 {
		return done, nil
	}
	state := l.meta.State
	state.Segments = slices.Clone(state.Segments)
	full := &state.Segments[len(state.Segments)-1]
	full.SealTime, full.MaxIndex, full.IndexStart = time.Now(), t.last, uint64(t.index)
	next := types.SegmentInfo{ID: state.NextSegmentID, BaseIndex: t.last + 1, MinIndex: t.last + 1,
		SizeLimit: full.SizeLimit, Codec: full.Codec, CreateTime: full.SealTime}
	state.NextSegmentID++
	state.Segments = append(state.Segments, next)
	m := metaFile{fs: l.fs, name: path.Join(l.dir, metaFileName), meta: l.meta}
	if err := m.CommitState(state); err != nil {
		return done, fmt.Errorf("seal Raft log segment %s: %w", t.name, err)
	}
	return append(done, fmt.Sprintf("%s was full; %s is next", t.name, segment.FileName(next))), nil
}

// again makes the last batch and the names in the log's folder durable. The
// process may have been killed before its fsync. Or that failed, and now the kernel
// takes for clean what it could not write: a sync alone would do nothing, so the
// same bytes are written once more. One batch is enough, for the next is only
// written when that before it is synced.
func (l *Checked) again(t *segmentCheck) error {
	if l.Last() <= l.Synced || t.last == 0 {
		return host.SyncDir(l.fs, l.dir)
	}
	f, err := l.fs.OpenReadWrite(path.Join(l.dir, t.name), writeCategory)
	if err != nil {
		return err
	}
	buf := make([]byte, lookBytes)
	for at := t.begin; at < t.end && err == nil; at += lookBytes {
		b := buf[:min(lookBytes, t.end-at)]
		if _, err = f.ReadAt(b, at); err == nil || err == io.EOF {
			_, err = f.WriteAt(b, at)
		}
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), host.SyncDir(l.fs, l.dir))
}

func (l *Checked) zero(t *segmentCheck) error {
	f, err := l.fs.OpenReadWrite(path.Join(l.dir, t.name), writeCategory)
	if err != nil {
		return err
	}
	zeros := make([]byte, lookBytes)
	for at := t.end; at < t.rest && err == nil; at += lookBytes {
		_, err = f.WriteAt(zeros[:min(lookBytes, t.rest-at)], at)
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
