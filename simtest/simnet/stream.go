package simnet

import (
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	segmentBytes = 1460     // maximum payload of one packet
	windowBytes  = 64 << 10 // default for Link.Window

	// As in Linux, the retransmission timeout starts at minRTO and doubles with each further loss.
	minRTO = 200 * time.Millisecond
	maxRTO = 2 * time.Minute

	// flightBytes is how much data one loss holds up. A packet that is lost before the end of a flight is retransmitted
	// without a timeout.
	flightBytes = 16 << 10
)

// stream is one direction of a connection. Its packets arrive in order, each at its scheduled time. Readers and
// writers block on a channel or timer, and never while holding the mutex.
type stream struct {
	link Link

	mu         sync.Mutex // guards the fields below
	changed    chan struct{}
	queue      []segment
	size       int       // bytes in queue
	busyUntil  time.Time // when the link will have transmitted all queued data
	readErr    error     // io.EOF or ECONNRESET, returned once queue is drained
	readErrAt  time.Time
	readerGone bool  // the reader has closed or failed, so data is discarded
	peerDown   bool  // the reader's machine has no power, so it sends no reset
	writeErr   error // returned to the writer from writeErrAt on
	writeErrAt time.Time

	blocked    bool // the link drops all traffic
	blockedAt  time.Time
	blackholed bool // blocked permanently; see Net.BlackholeConns

	lossShare float64 // see Net.SetLoss
	lossRand  *rand.Rand

	readDeadline, writeDeadline time.Time
	readClosed, writeClosed     bool // the reader or writer has closed its own end
}

// segment is a TCP packet that has not been read yet.
type segment struct {
	data    []byte
	arrival time.Time
}

func newStream(l Link) *stream {
	if l.Window == 0 {
		l.Window = windowBytes
	}
	return &stream{link: l, changed: make(chan struct{})}
}

// update calls f with s.mu held and wakes blocked readers and writers.
func (s *stream) update(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	s.notify()
}

func (s *stream) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// hasArrived reports whether a packet with the arrival time at has reached the reader by now.
func (s *stream) hasArrived(at, now time.Time) bool {
	return !at.After(now) && (!s.blocked || !at.After(s.blockedAt))
}

// bytesInFlight returns the number of bytes that have not arrived. If the peer is unreachable, it adds one for a
// probe that would go unacknowledged.
func (s *stream) bytesInFlight() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, seg := range s.queue {
		if !s.hasArrived(seg.arrival, now) {
			n += len(seg.data)
		}
	}
	if s.peerDown || s.blocked {
		n++
	}
	return n
}

// read blocks until data has arrived and copies it to p. If perPacket is set, it reads at most one packet.
func (s *stream) read(p []byte, perPacket bool) (int, error) {
	for {
		n, wakeAt, changed, err := s.tryRead(p, perPacket)
		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		waitForChange(changed, wakeAt)
	}
}

// waitForChange blocks until changed is closed or the time at is reached. A zero time means no deadline.
func waitForChange(changed <-chan struct{}, at time.Time) {
	if at.IsZero() {
		<-changed
		return
	}
	t := time.NewTimer(time.Until(at))
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	}
}

func (s *stream) tryRead(p []byte, perPacket bool) (n int, wakeAt time.Time, changed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	switch {
	case s.readClosed:
		return 0, wakeAt, nil, net.ErrClosed
	case !s.readDeadline.IsZero() && !now.Before(s.readDeadline):
		return 0, wakeAt, nil, os.ErrDeadlineExceeded
	}
	for len(s.queue) > 0 && n < len(p) && s.hasArrived(s.queue[0].arrival, now) && (n == 0 || !perPacket) {
		k := copy(p[n:], s.queue[0].data)
		n += k
		if s.queue[0].data = s.queue[0].data[k:]; len(s.queue[0].data) == 0 {
			s.queue[0] = segment{}
			s.queue = s.queue[1:]
		}
	}
	if n > 0 {
		s.size -= n
		s.notify() // wake a writer that is blocked on the window
		return n, wakeAt, nil, nil
	}
	if len(s.queue) == 0 && s.readErr != nil && s.hasArrived(s.readErrAt, now) {
		return 0, wakeAt, nil, s.readErr
	}
	wakeAt = s.readDeadline
	next := s.readErrAt
	if len(s.queue) > 0 {
		next = s.queue[0].arrival
	}
	if next.After(now) && !s.blocked && (wakeAt.IsZero() || next.Before(wakeAt)) {
		wakeAt = next
	}
	return 0, wakeAt, s.changed, nil
}

func (s *stream) write(p []byte) (int, error) {
	total := 0
	for {
		n, wakeAt, changed, err := s.tryWrite(p)
		total, p = total+n, p[n:]
		if err != nil || len(p) == 0 {
			return total, err
		}
		if n == 0 {
			waitForChange(changed, wakeAt)
		}
	}
}

func (s *stream) tryWrite(p []byte) (n int, wakeAt time.Time, changed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	switch {
	case s.writeClosed:
		return 0, wakeAt, nil, net.ErrClosed
	case !s.writeDeadline.IsZero() && !now.Before(s.writeDeadline):
		return 0, wakeAt, nil, os.ErrDeadlineExceeded
	case s.writeErr != nil && !now.Before(s.writeErrAt):
		return 0, wakeAt, nil, s.writeErr
	case len(p) == 0:
		return 0, wakeAt, nil, nil
	case s.size >= s.link.Window:
		wakeAt = s.writeDeadline
		if s.writeErr != nil && (wakeAt.IsZero() || s.writeErrAt.Before(wakeAt)) {
			wakeAt = s.writeErrAt
		}
		return 0, wakeAt, s.changed, nil
	}
	n = min(len(p), s.link.Window-s.size)
	if s.readerGone {
		s.discard(now, n)
		return n, wakeAt, nil, nil
	}
	s.stallForLosses(now, n)
	for rest := p[:n]; len(rest) > 0; {
		k := min(len(rest), segmentBytes)
		s.queue = append(s.queue, segment{append([]byte(nil), rest[:k]...), s.scheduleArrival(now, k)})
		rest = rest[k:]
	}
	s.size += n
	s.notify()
	return n, wakeAt, nil, nil
}

// stallForLosses occupies the link for the retransmission timeouts of n bytes sent now. A retransmission also needs
// its acknowledgment to arrive.
func (s *stream) stallForLosses(now time.Time, n int) {
	for ; n > 0 && s.lossShare > 0; n -= flightBytes {
		for rto, share := minRTO, s.lossShare; s.lossRand.Float64() < share; rto = min(2*rto, maxRTO) {
			s.scheduleArrival(now, 0)
			s.busyUntil = s.busyUntil.Add(rto)
			share = 1 - (1-s.lossShare)*(1-s.lossShare)
		}
	}
}

// scheduleArrival reserves the link for n bytes sent now, and returns their arrival time.
func (s *stream) scheduleArrival(now time.Time, n int) time.Time {
	if s.busyUntil.Before(now) {
		s.busyUntil = now
	}
	if s.link.Rate > 0 {
		s.busyUntil = s.busyUntil.Add(time.Duration(n) * time.Second / time.Duration(s.link.Rate))
	}
	return s.busyUntil.Add(s.link.Latency)
}

// discard handles n bytes written after the reader has gone. A running machine responds with a reset, and a machine
// without power does not respond.
func (s *stream) discard(now time.Time, n int) {
	if s.peerDown {
		s.size += n // never acknowledged, so the window eventually fills
		return
	}
	if s.writeErr == nil && !s.blocked {
		s.writeErr, s.writeErrAt = syscall.ECONNRESET, now.Add(2*s.link.Latency)
		s.notify()
	}
}

// sendEOF makes the reader get io.EOF after the data already written.
func (s *stream) sendEOF(now time.Time) {
	if s.readErr == nil {
		s.readErr, s.readErrAt = io.EOF, s.scheduleArrival(now, 0)
		s.notify()
	}
}

// reset makes both reads and writes fail with ECONNRESET from the given time on.
func (s *stream) reset(at time.Time) {
	if s.readErr == nil || s.readErr == io.EOF && s.readErrAt.After(at) {
		s.readErr, s.readErrAt = syscall.ECONNRESET, at
	}
	if s.writeErr == nil {
		s.writeErr, s.writeErrAt = syscall.ECONNRESET, at
	}
	s.notify()
}

// dropUnsent discards the packets that have not been transmitted yet or would need retransmission.
func (s *stream) dropUnsent(now time.Time) {
	for i, seg := range s.queue {
		if seg.arrival.After(now.Add(s.link.Latency)) || s.blocked && !s.hasArrived(seg.arrival, now) {
			for _, seg := range s.queue[i:] {
				s.size -= len(seg.data)
			}
			s.queue = s.queue[:i]
			return
		}
	}
}

// block stops all traffic until unblock, which retransmits the packets lost in between, as TCP would.
func (s *stream) block(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.blocked {
		s.blocked, s.blockedAt = true, now
		s.notify()
	}
}

func (s *stream) unblock(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.blocked || s.blackholed {
		return
	}
	s.blocked, s.busyUntil = false, now
	for i := range s.queue {
		if s.queue[i].arrival.After(s.blockedAt) {
			s.queue[i].arrival = s.scheduleArrival(now, len(s.queue[i].data))
		}
	}
	if s.readErr != nil && s.readErrAt.After(s.blockedAt) {
		s.readErrAt = s.scheduleArrival(now, 0)
	}
	s.notify()
}
