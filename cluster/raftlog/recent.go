package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

// recent keeps the entries that were written last: raft reads each again for every
// follower and, where this node follows, to apply it. An entry that is read from the
// files is copied twice. Of what is kept the data is shared with chunks.
type recent struct {
	mu    sync.Mutex // guards what follows
	kept  []raft.Log // side by side in the log
	bytes int
}

// Bounds of what recent keeps; the last entry always.
const (
	maxRecent        = 4 << 20 // bytes
	maxRecentEntries = 1024
)

// add keeps entries that are durable, and are not changed any more.
func (r *recent) add(logs []*raft.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range logs {
		if n := len(r.kept); n > 0 && r.kept[n-1].Index+1 != l.Index {
			r.drop(n)
		}
		r.kept = append(r.kept, *l)
		r.bytes += len(l.Data)
	}
	n := 0
	for left := r.bytes; n < len(r.kept)-1 && (left > maxRecent || len(r.kept)-n > maxRecentEntries); n++ {
		left -= len(r.kept[n].Data)
	}
	r.drop(n)
}

// drop forgets the first entries; mu is held.
func (r *recent) drop(n int) {
	for i := range n {
		r.bytes -= len(r.kept[i].Data)
		r.kept[i] = raft.Log{} // the rest of the array may live long
	}
	if r.kept = r.kept[n:]; len(r.kept) == 0 {
		r.kept = nil
	}
}

// forget is called before entries are cut off.
func (r *recent) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.drop(len(r.kept))
}

// get gives an entry that is kept.
func (r *recent) get(index uint64, into *raft.Log) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.kept) == 0 || index < r.kept[0].Index || index-r.kept[0].Index >= uint64(len(r.kept)) {
		return false
	}
	*into = r.kept[index-r.kept[0].Index]
	return true
}
