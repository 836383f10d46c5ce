package smtpclient

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
)

// Watch closes a connection on which nothing moves (B24). Progress is a whole
// reply or a piece of a body that the network took; a server that drips single
// bytes makes none. A deadline on each read would not do: while a long body is
// being written no reply is due, and a deadline cannot know how the writer fares.
type Watch struct {
	timer *time.Timer
	limit atomic.Int64 // nanoseconds
	fired atomic.Bool

	firm  atomic.Bool   // the other side may take its time
	kicks atomic.Uint64 // signs of progress
	nc    net.Conn
}

func newWatch(limit time.Duration, nc net.Conn) *Watch {
	w := &Watch{nc: nc}
	w.limit.Store(int64(limit))
	w.timer = time.AfterFunc(limit, w.fire)
	return w
}

func (w *Watch) fire() {
	w.fired.Store(true)
	host.Abort(w.nc)
}

// kick tells of progress.
func (w *Watch) kick() {
	w.kicks.Add(1)
	w.timer.Reset(time.Duration(w.limit.Load()))
}

// Set changes the limit from now on, and counts as progress.
func (w *Watch) Set(limit time.Duration) {
	w.limit.Store(int64(limit))
	w.kick()
}

// Firm says whether Hurry has to wait for the other side, as long as its system is there and
// has all that was sent: whoever cuts the connection then does not know what became of it.
func (w *Watch) Firm(on bool) { w.firm.Store(on) }

// hurry closes the connection if nothing moves for a while from now. What was taken from us
// and still arrives is progress, too: on a slow line our system has enough for minutes.
func (w *Watch) hurry(limit time.Duration) {
	if w.firm.Load() {
		host.Probe(w.nc, limit)
	}
	kicks, under := w.kicks.Load(), host.Unacked(w.nc)
	time.AfterFunc(limit, func() {
		now := host.Unacked(w.nc)
		switch {
		case w.kicks.Load() != kicks || now == 0 && w.firm.Load():
		case now < under:
			w.hurry(limit)
		default:
			w.fire()
		}
	})
}

// Fired reports whether it has closed the connection.
func (w *Watch) Fired() bool { return w.fired.Load() }

func (w *Watch) stop() { w.timer.Stop() }

// Watches are those of one client's connections.
type Watches struct {
	mu  sync.Mutex // guards all
	all map[*Watch]bool
}

// NewWatches makes an empty list.
func NewWatches() *Watches { return &Watches{all: map[*Watch]bool{}} }

// add takes a watch in, until leave is called.
func (w *Watches) add(one *Watch) (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all[one] = true
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.all, one)
	}
}

// Hurry closes the connections on which nothing moves for a while from now.
func (w *Watches) Hurry(limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for one := range w.all {
		one.hurry(limit)
	}
}
