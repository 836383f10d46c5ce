// Package reclaim decides when a node frees the disk space of deleted mail. On a busy node, new mail causes the log
// truncations and compactions that free it. An idle node has to start them itself, which it does only after mail
// has been deleted.
package reclaim

import (
	"sync"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

const (
	// Interval is the time between two calls of Tracker.Due.
	Interval = 15 * time.Second

	// busyBytesPerSecond is the rate of log entries from which a node counts as busy.
	busyBytesPerSecond = 256 << 10

	// minOldChunks is the number of deleted chunks outside the log that justifies a flush of the state store. Fewer
	// occupy less than 2 MiB.
	minOldChunks = 8

	// After a pass, the next one waits pauseFactor times as long as it took, but at most maxPause. An incomplete
	// pass is repeated after retryPause at the earliest.
	pauseFactor = 10
	retryPause  = time.Minute
	maxPause    = 3 * time.Minute
)

// Work describes the deletions for which no space has been reclaimed yet.
type Work struct {
	deleted   bool
	oldChunks int    // deleted chunks that are older than the log
	oldest    uint64 // the log entry that created the oldest of them; valid if oldChunks > 0
}

// Everything is the Work when the deletions are unknown, as after a start.
var Everything = Work{deleted: true, oldChunks: minOldChunks}

// OldestEntry returns the first log entry whose retained segment may hold deleted mail. It reports false if too
// little was deleted outside the log to examine the retained segments and the state store.
func (w Work) OldestEntry() (index uint64, ok bool) { return w.oldest, w.oldChunks >= minOldChunks }

func (w Work) merge(o Work) Work {
	switch {
	case w.oldChunks == 0:
		w.oldest = o.oldest
	case o.oldChunks > 0:
		w.oldest = min(w.oldest, o.oldest)
	}
	w.deleted, w.oldChunks = w.deleted || o.deleted, min(w.oldChunks+o.oldChunks, minOldChunks)
	return w
}

// Tracker observes a node's load and its deletions of message bodies. It is safe for concurrent use. The zero value
// has no work.
type Tracker struct {
	mu        sync.Mutex // guards the fields below
	pending   Work
	bytes     int64     // of the log entries that were applied since the last call of Due
	checked   time.Time // time of that call
	notBefore time.Time // end of the pause after a pass
}

// Tx is a transaction that records which chunks it deletes.
type Tx struct {
	kv.Tx
	FirstIndex uint64 // the first entry of the Raft log
	Work       Work   // for Tracker.Add
}

// Delete implements kv.Tx.
func (tx *Tx) Delete(key []byte) error {
	if id, ok := body.IDFromKey(key); ok {
		w := Work{deleted: true}
		if id.Index() < tx.FirstIndex {
			w.oldChunks, w.oldest = 1, id.Index()
		}
		tx.Work = tx.Work.merge(w)
	}
	return tx.Tx.Delete(key)
}

// Add records committed deletions, and the size of the log entries that were applied with them.
func (t *Tracker) Add(w Work, logBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pending, t.bytes = t.pending.merge(w), t.bytes+logBytes
}

// IsBusy reports whether the node has been busy since the last call of Due. A pass then stops early.
func (t *Tracker) IsBusy(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isBusy(now)
}

func (t *Tracker) isBusy(now time.Time) bool {
	window := min(max(now.Sub(t.checked), Interval), maxPause)
	return float64(t.bytes) > busyBytesPerSecond*window.Seconds()
}

// Due reports whether a pass should start, and returns its work. The caller must then call Done.
func (t *Tracker) Due(now time.Time) (Work, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	busy := t.isBusy(now)
	t.bytes, t.checked = 0, now
	if busy || !t.pending.deleted || now.Before(t.notBefore) {
		return Work{}, false
	}
	w := t.pending
	if t.pending.deleted = false; w.oldChunks >= minOldChunks { // otherwise they add up over several passes
		t.pending = Work{}
	}
	return w, true
}

// Done ends a pass. The work of an incomplete pass is due again.
func (t *Tracker) Done(now time.Time, w Work, complete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	pause := min(pauseFactor*now.Sub(t.checked), maxPause)
	if !complete {
		if _, taken := w.OldestEntry(); taken {
			t.pending = t.pending.merge(w)
		}
		t.pending.deleted, pause = true, max(pause, retryPause)
	}
	t.notBefore = now.Add(pause)
}
