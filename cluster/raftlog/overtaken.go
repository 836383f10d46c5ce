package raftlog

import "github.com/hashicorp/raft"

// overtaken is the end of a log that a snapshot has overtaken, and that raft still
// believes to be there (v1.8.0 keeps the index of the last entry in memory, and
// installSnapshot does not change it). The leader sends what follows the snapshot, and
// raft would look for the entry before it, and for those of the old end, and refuse.
// So it is told of the snapshot's entry, and of others that are to be cut off.
type overtaken struct{ index, term, last uint64 }

// Overtake is called before raft removes the log, for it has taken a snapshot up to an entry. A
// second one may come before the log goes on: raft still believes in the end that the first has
// overtaken.
func (l *Log) Overtake(index, term uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if before := l.overtaken.Load(); before != nil {
		last = max(last, before.last)
	}
	if last > index {
		l.overtaken.Store(&overtaken{index, term, last})
	} else {
		l.overtaken.Store(nil)
	}
	return nil
}

// GetLog implements raft.LogStore.
func (l *Log) GetLog(index uint64, into *raft.Log) error {
	o := l.overtaken.Load()
	if o == nil || index < o.index || index > o.last {
		if l.recent.get(index, into) {
			return nil
		}
		return l.WAL.GetLog(index, into)
	}
	*into = raft.Log{Index: index, Type: raft.LogNoop} // of no term that there is
	if index == o.index {
		into.Term = o.term
	}
	return nil
}
