package raftlog

import "github.com/hashicorp/raft"

// supersededTail is the end of a log that a snapshot has overtaken, and that raft still
// believes to be there (v1.8.0 keeps the index of the last entry in memory, and
// installSnapshot does not change it). The leader sends what follows the snapshot, and
// raft would look for the entry before it, and for those of the old end, and refuse.
// So it is told of the snapshot's entry, and of others that are to be cut off.
type supersededTail struct{ index, term, last uint64 }

// MarkSuperseded is called before raft removes the log, for it has taken a snapshot up to an entry. A
// second one may come before the log goes on: raft still believes in the end that the first has
// overtaken.
func (l *Log) MarkSuperseded(index, term uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if prev := l.superseded.Load(); prev != nil {
		last = max(last, prev.last)
	}
	if last > index {
		l.superseded.Store(&supersededTail{index, term, last})
	} else {
		l.superseded.Store(nil)
	}
	return nil
}

// GetLog implements raft.LogStore.
func (l *Log) GetLog(index uint64, dst *raft.Log) error {
	s := l.superseded.Load()
	if s == nil || index < s.index || index > s.last {
		if l.recent.get(index, dst) {
			return nil
		}
		return l.WAL.GetLog(index, dst)
	}
	*dst = raft.Log{Index: index, Type: raft.LogNoop} // of no term that there is
	if index == s.index {
		dst.Term = s.term
	}
	return nil
}
