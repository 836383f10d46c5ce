package delivery

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/spool"
)

// How long a session keeps its slot while it is resolving or connecting.
const (
	slotReleaseDelay = 250 * time.Millisecond

	// A customer's line may be slow, and the sessions that do connect must stay within the limit (guarantee B22).
	customerSlotReleaseDelay = time.Second
)

// dialWaiters tracks sessions that are slow to connect (see session.Deps.BeginDial). Many servers may be unreachable at any
// time, and a connect timeout takes longer than most deliveries, so a waiting session releases its slot. Sockets
// are cheap but not free, so the number of released slots is limited. Beyond the limit, the connect timeouts of the
// oldest waiters are shortened.
type dialWaiters struct {
	conf     *atomic.Pointer[parsedConfig]
	onChange func() // notifies the scheduler that the number of free slots has changed

	mu                 sync.Mutex    // guards the following fields
	waiters            []*dialWaiter // in order of arrival
	released           int           // number of waiters that have released their slots
	releasedBackground int           // how many of those were started by a timer or sweep
}

// dialWaiter is one session's lookup or connection attempt.
type dialWaiter struct {
	shortenTimeout context.CancelFunc
	background     bool
	released       bool
	shortened      bool
	done           bool
}

// add registers an attempt that has lasted slotReleaseDelay, and releases its slot if the limit allows.
func (d *dialWaiters) add(w *dialWaiter) {
	defer d.onChange()
	d.mu.Lock()
	defer d.mu.Unlock()
	if w.done {
		return // the attempt has just finished
	}
	d.waiters = append(d.waiters, w)
	if d.released < d.conf.Load().MaxConnecting {
		d.adjustReleased(w, 1)
	} else {
		d.shortenOldest()
	}
}

// shortenOldest shortens the timeout of the oldest waiter that still has its full timeout.
func (d *dialWaiters) shortenOldest() {
	for _, w := range d.waiters {
		if !w.shortened {
			w.shortened = true
			w.shortenTimeout()
			return
		}
	}
}

// adjustReleased releases the slot of w if delta is 1, and takes it back if delta is -1.
func (d *dialWaiters) adjustReleased(w *dialWaiter, delta int) {
	w.released = delta > 0
	d.released += delta
	if w.background {
		d.releasedBackground += delta
	}
}

// remove unregisters an attempt that has succeeded or failed. Another waiter may then release its slot.
func (d *dialWaiters) remove(w *dialWaiter) {
	d.mu.Lock()
	w.done = true
	if i := slices.Index(d.waiters, w); i >= 0 {
		d.waiters = slices.Delete(d.waiters, i, i+1)
	}
	if w.released {
		d.adjustReleased(w, -1)
		if i := slices.IndexFunc(d.waiters, func(o *dialWaiter) bool { return !o.released }); i >= 0 && d.released < d.conf.Load().MaxConnecting {
			d.adjustReleased(d.waiters[i], 1)
		}
	}
	d.mu.Unlock()
	d.onChange()
}

// releasedSlots returns how many sessions have released their slots, and how many of them a timer or sweep started.
func (d *dialWaiters) releasedSlots() (total, background int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released, d.releasedBackground
}

// begin implements session.Deps.BeginDial.
func (d *dialWaiters) begin(cause spool.Cause, shortenTimeout context.CancelFunc) (end func()) {
	w := &dialWaiter{shortenTimeout: shortenTimeout, background: classOf(cause) == background}
	delay := slotReleaseDelay
	if cause.Properties().Repeated {
		delay = customerSlotReleaseDelay
	}
	timer := time.AfterFunc(delay, func() { d.add(w) })
	return func() {
		if !timer.Stop() {
			d.remove(w)
		}
	}
}
