package smtpclient

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
)

// Watchdog aborts a connection that makes no progress (guarantee B24). Progress is a complete reply or a chunk
// written to the network, so a server that trickles single bytes still times out. A read deadline would not work:
// no reply is due while a long body is being written, and the deadline would not reflect the writer's progress.
type Watchdog struct {
	mu      sync.Mutex // guards timer and stopped
	timer   *time.Timer
	stopped bool

	timeout  atomic.Int64 // nanoseconds
	fired    atomic.Bool
	start    time.Time
	lastKick atomic.Int64 // nanoseconds since start

	critical atomic.Bool   // see SetCritical
	kicks    atomic.Uint64 // counts progress events
	nc       net.Conn
}

func newWatchdog(timeout time.Duration, nc net.Conn) *Watchdog {
	w := &Watchdog{nc: nc, start: time.Now()}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timeout.Store(int64(timeout))
	w.timer = time.AfterFunc(timeout, w.check)
	return w
}

func (w *Watchdog) fire() {
	w.fired.Store(true)
	host.Abort(w.nc)
}

// kick records progress. It leaves the timer alone, because most connections end before it expires.
func (w *Watchdog) kick() {
	w.kicks.Add(1)
	w.lastKick.Store(int64(time.Since(w.start)))
}

// check aborts the connection if the timeout has passed since the last progress, and otherwise sets the timer.
func (w *Watchdog) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch left := time.Duration(w.timeout.Load()+w.lastKick.Load()) - time.Since(w.start); {
	case w.stopped:
	case left <= 0:
		w.fire()
	default:
		w.timer.Reset(left)
	}
}

// SetTimeout changes the timeout and counts as progress.
func (w *Watchdog) SetTimeout(timeout time.Duration) {
	w.kick()
	if w.timeout.Swap(int64(timeout)) > int64(timeout) {
		w.check()
	}
}

// SetCritical marks a phase in which aborting would leave the delivery result unknown. While it is on,
// WatchdogSet.AbortStalled spares the connection as long as the server's host is alive and has acknowledged all
// data.
func (w *Watchdog) SetCritical(on bool) { w.critical.Store(on) }

// abortIfStalled aborts the connection if it makes no progress within timeout from now. Acknowledgment of already
// written data also counts as progress, because on a slow link the kernel may have buffered minutes' worth.
func (w *Watchdog) abortIfStalled(timeout time.Duration) {
	if w.critical.Load() {
		host.SetKeepAlive(w.nc, timeout)
	}
	kicks, unacked := w.kicks.Load(), host.Unacked(w.nc)
	time.AfterFunc(timeout, func() {
		stillUnacked := host.Unacked(w.nc)
		switch {
		case w.kicks.Load() != kicks || stillUnacked == 0 && w.critical.Load():
		case stillUnacked < unacked:
			w.abortIfStalled(timeout)
		default:
			w.fire()
		}
	})
}

// Fired reports whether the watchdog has aborted the connection.
func (w *Watchdog) Fired() bool { return w.fired.Load() }

func (w *Watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
}

// WatchdogSet holds the watchdogs of a client's open connections.
type WatchdogSet struct {
	mu      sync.Mutex // guards members
	members []*Watchdog
}

// NewWatchdogSet returns an empty set.
func NewWatchdogSet() *WatchdogSet { return &WatchdogSet{} }

// add adds a watchdog and returns a function that removes it.
func (w *WatchdogSet) add(watchdog *Watchdog) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = append(w.members, watchdog)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.members = slices.DeleteFunc(w.members, func(m *Watchdog) bool { return m == watchdog })
	}
}

// AbortStalled aborts each connection that makes no progress within timeout from now. It does not block.
func (w *WatchdogSet) AbortStalled(timeout time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, watchdog := range w.members {
		watchdog.abortIfStalled(timeout)
	}
}
