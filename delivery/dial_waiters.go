package delivery

import (
	"context"
	"slices"
	"sync"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

// slotReleaseDelay is how long a session that looks for a server in the world keeps its place.
const slotReleaseDelay = 250 * time.Millisecond

// dialWaiters is where sessions wait for an answer to their connections. Half of the world may be dead
// at any time, and a connection that nobody answers takes longer than most mail needs: so a
// session that waits for one gives its place back. A socket costs little, but not nothing: there
// is room for so many, and when more want to wait, those that have waited longest are hurried.
type dialWaiters struct {
	onChange func() // the planner has more or fewer places

	mu                 sync.Mutex // guards what follows
	limit              int
	waiters            []*dialWaiter // in order of arrival
	released           int           // of them, those that have given their places back
	releasedBackground int           // of these, those that a timer or sweep started
}

// dialWaiter is one session in the lobby.
type dialWaiter struct {
	owner          *dialWaiters
	timer          *time.Timer // calls lobby.enter
	shortenTimeout context.CancelFunc
	background     bool
	released       bool
	shortened      bool
	done           bool
}

// add is called for a session that has waited for a while.
func (d *dialWaiters) add(w *dialWaiter) {
	defer d.onChange()
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.done {
		return // it has just ended its search
	}
	d.waiters = append(d.waiters, w)
	if d.released < d.limit {
		d.adjustReleased(w, 1)
	} else {
		d.shortenOldest()
	}
}

// shortenOldest makes room for one more.
func (d *dialWaiters) shortenOldest() {
	for _, w := range d.waiters {
		if !w.shortened {
			w.shortened = true
			w.shortenTimeout()
			return
		}
	}
}

// adjustReleased lets a session out of its place, or back into one.
func (d *dialWaiters) adjustReleased(w *dialWaiter, delta int) {
	w.released = delta > 0
	d.released += delta
	if w.background {
		d.releasedBackground += delta
	}
}

// remove is called when the session has a connection, or has given up.
func (d *dialWaiters) remove(w *dialWaiter) {
	d.mu.Lock()
	w.done = true
	if i := slices.Index(d.waiters, w); i >= 0 {
		d.waiters = slices.Delete(d.waiters, i, i+1)
	}
	if w.released {
		d.adjustReleased(w, -1)
		if i := slices.IndexFunc(d.waiters, func(o *dialWaiter) bool { return !o.released }); i >= 0 && d.released < d.limit {
			d.adjustReleased(d.waiters[i], 1)
		}
	}
	d.mu.Unlock()
	d.onChange()
}

// releasedSlots is how many sessions hold no place, and how many of them a timer or sweep started.
func (d *dialWaiters) releasedSlots() (total, background int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released, d.releasedBackground
}

func (d *dialWaiters) setLimit(limit int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.limit = limit
}

// BeginDial implements session.Slots.
func (d *dialWaiters) BeginDial(cause spool.Cause, shortenTimeout context.CancelFunc) session.Dial {
	w := &dialWaiter{owner: d, shortenTimeout: shortenTimeout, background: classOf(cause) == background}
	w.timer = time.AfterFunc(slotReleaseDelay, func() { d.add(w) })
	return w
}

// Stop implements session.Dial.
func (w *dialWaiter) Stop() {
	if !w.timer.Stop() {
		w.owner.remove(w)
	}
}
