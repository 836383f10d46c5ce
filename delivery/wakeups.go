package delivery

import (
	"sync"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

// wakeupQueue buffers wakeups from applied commands until the scheduler loop drains them. Adding waits only for a
// briefly held mutex. Beyond the limit, a wakeup that only makes a queue due is dropped and overflow is set, which makes the scheduler scan the
// authoritative schedule in the spool.
type wakeupQueue struct {
	limit int
	ready chan struct{}

	mu       sync.Mutex // guards the following fields
	pending  []wakeup
	index    map[spool.QueueName]int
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
	stops         bool
}

// notify passes the wakeup to the running session of its queue.
func (u wakeup) notify(s *session.Session) {
	if !u.stops || u.cause != spool.CauseNone {
		s.Wake()
	}
	if u.abortsStalled {
		s.AbortStalled()
	}
	if u.recalls {
		s.Recall()
	}
	if u.stops {
		s.Stop()
	}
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
		p.stops = p.stops || u.stops
	} else if len(w.pending) < w.limit || u.stops {
		w.index[u.queue] = len(w.pending)
		w.pending = append(w.pending, u)
	} else {
		w.overflow = true
	}
	w.mu.Unlock()
	w.signal()
}

func (w *wakeupQueue) signal() { concurrent.Signal(w.ready) }

func (w *wakeupQueue) drain() (pending []wakeup, overflow bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	pending, overflow = w.pending, w.overflow
	w.pending, w.overflow = nil, false
	if len(pending) > maxReusedIndex {
		w.index = make(map[spool.QueueName]int)
	}
	clear(w.index)
	return pending, overflow
}
