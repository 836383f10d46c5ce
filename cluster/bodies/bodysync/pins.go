package bodysync

import (
	"sync"
	"time"
)

// pinTimeout is how long the log is kept for a follower that has received a snapshot but accepts no entries. It
// covers a restart of the follower.
const pinTimeout = 2 * time.Minute

// Pins tracks the log entries that a leader keeps for its followers, from the start of a snapshot until the follower
// has caught up. Without those entries the follower would need another snapshot. The zero value is ready for use.
type Pins struct {
	mu   sync.Mutex // guards pins
	pins map[string]pin
}

type pin struct {
	index   uint64    // the first entry to keep
	expires time.Time // zero while the snapshot is being sent
}

// Hold keeps the log from the entry at index on, until Sent or Release is called.
func (p *Pins) Hold(follower string, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pins == nil {
		p.pins = map[string]pin{}
	}
	p.pins[follower] = pin{index: index}
}

// Sent records that the transfer of a snapshot has ended. The pin now lasts while the follower accepts entries.
func (p *Pins) Sent(now time.Time, follower string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, found := p.pins[follower]; found {
		p.pins[follower] = pin{old.index, now.Add(pinTimeout)}
	}
}

// Accepted records that a follower has the log up to index, while the leader had committed up to committed.
func (p *Pins) Accepted(now time.Time, follower string, index, committed uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch old, found := p.pins[follower]; {
	case !found || index <= old.index && index < committed:
	case index >= committed:
		delete(p.pins, follower)
	default:
		p.pins[follower] = pin{index, now.Add(pinTimeout)}
	}
}

// Release ends the pin of a follower.
func (p *Pins) Release(follower string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pins, follower)
}

// Oldest returns the first entry that any follower needs, and whether there is one.
func (p *Pins) Oldest(now time.Time) (index uint64, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for follower, pin := range p.pins { // order does not matter
		if !pin.expires.IsZero() && now.After(pin.expires) {
			delete(p.pins, follower)
		} else if !found || pin.index < index {
			index, found = pin.index, true
		}
	}
	return index, found
}
