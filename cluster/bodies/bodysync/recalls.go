package bodysync

import (
	"math"
	"sort"
	"sync"

	"bsmtpd/spool/body"
)

// maxRecalls is the number of recalled chunks that a node remembers individually.
const maxRecalls = 1 << 17

// Recalls remembers the chunks that recent log entries have recalled from the object store. Such a chunk belongs to an
// old body, so a follower can lack it although it has fetched all local chunks of that body. A leader needs only the
// recalls since it listed its chunks, so they are kept in memory. The zero value is ready for use.
type Recalls struct {
	mu     sync.Mutex // guards the fields below
	recent []recall   // in log order

	// The recalls that were dropped from recent: the newest entry and the lowest body among them.
	droppedIndex, droppedBody uint64
}

type recall struct {
	index uint64
	chunk chunkID
}

// Add records the chunks that a log entry recalls. Call it before the entry's changes become visible.
func (r *Recalls) Add(index uint64, chunks []body.ChunkID) {
	if len(chunks) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range chunks {
		r.recent = append(r.recent, recall{index, chunkID{uint64(c.Body), c.N}})
	}
	for ; len(r.recent) > maxRecalls; r.recent = r.recent[1:] {
		oldest := r.recent[0]
		if r.droppedIndex == 0 || oldest.chunk.Body < r.droppedBody {
			r.droppedBody = oldest.chunk.Body
		}
		r.droppedIndex = oldest.index
	}
}

// after returns the chunks that the entries after index have recalled. The list is complete for the bodies with an ID
// lower than below.
func (r *Recalls) after(index uint64) (chunks []chunkID, below uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := sort.Search(len(r.recent), func(i int) bool { return r.recent[i].index > index })
	for _, c := range r.recent[first:] {
		chunks = append(chunks, c.chunk)
	}
	if r.droppedIndex > index {
		return chunks, r.droppedBody
	}
	return chunks, math.MaxUint64
}

// lowestBody returns a lower bound for the bodies of which the entries after index have recalled a chunk.
func (r *Recalls) lowestBody(index uint64) uint64 {
	chunks, lowest := r.after(index)
	for _, c := range chunks {
		lowest = min(lowest, c.Body)
	}
	return lowest
}

// Exclude returns a follower's Coverage without the chunks that were recalled after its last listing. Call it after
// taking the snapshot to which the result is applied.
func (r *Recalls) Exclude(c Coverage) *Coverage {
	chunks, below := r.after(c.Listed)
	c.Below, c.Missing = min(c.Below, below), append(chunks, c.Missing...)
	return &c
}
