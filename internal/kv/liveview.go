package kv

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// liveView is the newest committed state, also while all rows are exchanged. Pebble takes the old
// rows away a moment before it shows the new ones, and who reads then finds none at all: no domain
// is anybody's, no queue has mail. So readers go by the rows of before until that is over. They do
// not wait for it, for an exchange waits for the disk, which may be full.
type liveView struct {
	db  *pebble.DB
	seq atomic.Uint64 // beginnings and ends of exchanges: odd during one

	mu     sync.RWMutex     // guards before; no row is read under it
	frozen *pebble.Iterator // keeps the rows of before; nil: there is no exchange
}

// withFrozen lets exchange work unseen.
func (l *liveView) withFrozen(replace func() error) error {
	frozen, err := l.db.NewIter(nil)
	if err != nil {
		return fmt.Errorf("preserve the state for active readers: %w", err)
	}
	l.setFrozen(frozen)
	defer frozen.Close() // it has read nothing, so nothing can have gone wrong
	defer l.setFrozen(nil)
	return replace()
}

func (l *liveView) setFrozen(frozen *pebble.Iterator) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = frozen
	l.seq.Add(1)
}

// NewIter implements ordered.
func (l *liveView) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.frozen != nil {
		return l.frozen.Clone(pebble.CloneOptions{IterOptions: o})
	}
	return l.db.NewIter(o)
}

// get asks pebble's Get, which is faster than an iterator, and believes it if no exchange came between.
func (l *liveView) get(key []byte) ([]byte, error) {
	if seq := l.seq.Load(); seq%2 == 0 {
		if v, err := get(l.db, key); l.seq.Load() == seq {
			return v, err
		}
	}
	found, v, err := last(l, key, append(slices.Clip(key), 0))
	if found != nil && v == nil {
		v = []byte{} // an empty row is a row
	}
	return v, err
}
