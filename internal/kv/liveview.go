package kv

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// liveView reads the latest committed state, and stays consistent during Store.Replace. Pebble removes the old
// records just before it exposes the new ones, so a reader could briefly find no domains and no mail. Readers
// therefore see the old records until the replacement is complete. They do not block, because the replacement waits
// for the disk, which may be full.
type liveView struct {
	db      *pebble.DB
	filters filterGuard
	seq     atomic.Uint64 // incremented when a replacement starts or ends; odd during one

	mu     sync.RWMutex     // guards frozen; not held while records are read
	frozen *pebble.Iterator // pins the old records during a replacement; otherwise nil
}

// withFrozen calls replace, and shows readers the previous state until it returns.
func (l *liveView) withFrozen(replace func() error) error {
	frozen, err := l.db.NewIter(nil)
	if err != nil {
		return fmt.Errorf("preserve the state for active readers: %w", err)
	}
	l.setFrozen(frozen)
	defer frozen.Close() // cannot fail, because the iterator has read nothing
	defer l.setFrozen(nil)
	return replace()
}

func (l *liveView) setFrozen(frozen *pebble.Iterator) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = frozen
	l.seq.Add(1)
}

// NewIter implements iterSource.
func (l *liveView) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.frozen != nil {
		return l.frozen.Clone(pebble.CloneOptions{IterOptions: o})
	}
	return l.db.NewIter(o)
}

// get reads one record. It uses pebble's Get, which is faster, and falls back to an iterator if a replacement
// overlaps the read.
func (l *liveView) get(key []byte) ([]byte, error) {
	if seq := l.seq.Load(); seq%2 == 0 {
		if v, err := l.filters.get(l.db, key); l.seq.Load() == seq {
			return v, err
		}
	}
	return getByScan(l, key)
}
