package raftlog

import "github.com/hashicorp/raft"

// supersededTail describes log entries that were discarded for an installed snapshot but that Raft still assumes to
// exist. (Raft v1.8.0 caches the last index, and installSnapshot does not update it.) When the leader sends the
// entries after the snapshot, Raft would fail to read the preceding entry and the old tail, and reject them. GetLog
// therefore synthesizes the snapshot's last entry, and placeholders up to last that Raft will truncate.
type supersededTail struct{ index, term, last uint64 }

// MarkSuperseded must be called before Raft deletes the log after installing a snapshot that ends at index. If a
// second snapshot arrives before the next append, the earlier last index is kept, because Raft still has it cached.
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
		if l.cache.get(index, dst) {
			return nil
		}
		return l.WAL.GetLog(index, dst)
	}
	*dst = raft.Log{Index: index, Type: raft.LogNoop} // term 0 conflicts with every real entry
	if index == s.index {
		dst.Term = s.term
	}
	return nil
}
