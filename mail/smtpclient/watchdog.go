package smtpclient

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
)

// Watchdog closes a connection on which nothing moves (B24). Progress is a whole
// reply or a piece of a body that the network took; a server that drips single
// bytes makes none. A deadline on each read would not do: while a long body is
// being written no reply is due, and a deadline cannot know how the writer fares.
type Watchdog struct {
	timer   *time.Timer
	timeout atomic.Int64 // nanoseconds
	fired   atomic.Bool

	critical atomic.Bool   // the other side may take its time
	kicks    atomic.Uint64 // signs of progress
	nc       net.Conn
}

func newWatchdog(timeout time.Duration, nc net.Conn) *Watchdog {
	w := &Watchdog{nc: nc}
	w.timeout.Store(int64(timeout))
	w.timer = time.AfterFunc(timeout, w.fire)
	return w
}

func (w *Watchdog) fire() {
	w.fired.Store(true)
	host.Abort(w.nc)
}

// kick tells of progress.
func (w *Watchdog) kick() {
	w.kicks.Add(1)
	w.timer.Reset(time.Duration(w.timeout.Load()))
}

// SetTimeout changes the limit from now on, and counts as progress.
func (w *Watchdog) SetTimeout(timeout time.Duration) {
	w.timeout.Store(int64(timeout))
	w.kick()
}

// SetCritical says whether Hurry has to wait for the other side, as long as its system is there and
// has all that was sent: whoever cuts the connection then does not know what became of it.
func (w *Watchdog) SetCritical(on bool) { w.critical.Store(on) }

// abortIfStalled closes the connection if nothing moves for a while from now. What was taken from us
// and still arrives is progress, too: on a slow line our system has enough for minutes.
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

// Fired reports whether it has closed the connection.
func (w *Watchdog) Fired() bool { return w.fired.Load() }

func (w *Watchdog) stop() { w.timer.Stop() }

// WatchdogSet are those of one client's connections.
type WatchdogSet struct {
	mu      sync.Mutex // guards all
	members map[*Watchdog]bool
}

// NewWatchdogSet makes an empty list.
func NewWatchdogSet() *WatchdogSet { return &WatchdogSet{members: map[*Watchdog]bool{}} }

// add takes a watch in, until leave is called.
func (w *WatchdogSet) add(watchdog *Watchdog) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members[watchdog] = true
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.members, watchdog)
	}
}

// AbortStalled closes the connections on which nothing moves for a while from now.
func (w *WatchdogSet) AbortStalled(timeout time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for watchdog := range w.members {
		watchdog.abortIfStalled(timeout)
	}
}
