package kv

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// newest is the newest committed state, also while all rows are exchanged. Pebble takes the old
// rows away a moment before it shows the new ones, and who reads then finds none at all: no domain
// is anybody's, no queue has mail. So readers go by the rows of before until that is over. They do
// not wait for it, for an exchange waits for the disk, which may be full.
type newest struct {
	db    *pebble.DB
	turns atomic.Uint64 // beginnings and ends of exchanges: odd during one

	mu     sync.RWMutex     // guards before; no row is read under it
	before *pebble.Iterator // keeps the rows of before; nil: there is no exchange
}

// during lets exchange work unseen.
func (n *newest) during(exchange func() error) error {
	before, err := n.db.NewIter(nil)
	if err != nil {
		return fmt.Errorf("preserve the state for active readers: %w", err)
	}
	n.turn(before)
	defer before.Close() // it has read nothing, so nothing can have gone wrong
	defer n.turn(nil)
	return exchange()
}

func (n *newest) turn(before *pebble.Iterator) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.before = before
	n.turns.Add(1)
}

// NewIter implements ordered.
func (n *newest) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.before != nil {
		return n.before.Clone(pebble.CloneOptions{IterOptions: o})
	}
	return n.db.NewIter(o)
}

// get asks pebble's Get, which is faster than an iterator, and believes it if no exchange came between.
func (n *newest) get(key []byte) ([]byte, error) {
	if turns := n.turns.Load(); turns%2 == 0 {
		if v, err := get(n.db, key); n.turns.Load() == turns {
			return v, err
		}
	}
	found, v, err := last(n, key, append(slices.Clip(key), 0))
	if found != nil && v == nil {
		v = []byte{} // an empty row is a row
	}
	return v, err
}
