package delivery

import (
	"sync"

	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

// wakeupQueue buffers wakeups from applied commands until the scheduler loop drains them. Adding waits only for a
// briefly held mutex. Beyond the limit, a wakeup is dropped and overflow is set, which makes the scheduler scan the
// authoritative schedule in the spool.
type wakeupQueue struct {
	limit int
	ready chan struct{}

	mu       sync.Mutex // guards the following fields
	pending  []wakeup
	index    map[spool.QueueName]int
	stops    []spool.QueueName
	overflow bool
}

// maxReusedIndex is the size above which wakeupQueue.index is replaced, because clearing a large map is slow.
const maxReusedIndex = 64

// wakeup is a hint that a queue is due or has new mail.
type wakeup struct {
	queue         spool.QueueName
	cause         spool.Cause // CauseNone if it concerns only the running session
	abortsStalled bool
	recalls       bool
}

func newWakeupQueue(limit int) *wakeupQueue {
	return &wakeupQueue{limit: limit, ready: make(chan struct{}, 1), index: map[spool.QueueName]int{}}
}

func (w *wakeupQueue) add(u wakeup) {
	w.mu.Lock()
	if i, ok := w.index[u.queue]; ok {
		p := &w.pending[i]
		p.cause = spool.MoreUrgent(p.cause, u.cause)
		p.abortsStalled = p.abortsStalled || u.abortsStalled
		p.recalls = p.recalls || u.recalls
	} else if len(w.pending) < w.limit {
		w.index[u.queue] = len(w.pending)
		w.pending = append(w.pending, u)
	} else {
		w.overflow = true
	}
	w.mu.Unlock()
	w.signal()
}

func (w *wakeupQueue) addStop(q spool.QueueName) {
	w.mu.Lock()
	if len(w.stops) < w.limit {
		w.stops = append(w.stops, q)
	}
	w.mu.Unlock()
	w.signal()
}

func (w *wakeupQueue) signal() { concurrent.Signal(w.ready) }

func (w *wakeupQueue) drain() (pending []wakeup, stops []spool.QueueName, overflow bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	pending, stops, overflow = w.pending, w.stops, w.overflow
	w.pending, w.stops, w.overflow = nil, nil, false
	if len(pending) > maxReusedIndex {
		w.index = make(map[spool.QueueName]int)
	}
	clear(w.index)
	return pending, stops, overflow
}
