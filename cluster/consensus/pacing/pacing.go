// Package pacing decides when a node submits its next batch of commands to Raft.
//
// Each batch costs an fsync on every node and several RPCs, so a node normally has one in flight, and the commands
// that arrive meanwhile share the next. There are two exceptions:
//
//   - A large batch already spreads that cost over many bytes, and does not delay the next one.
//   - If the nodes are far apart, a batch spends most of its time on the network, and waiting for it would double the
//     latency. Batches then overlap, and start at a fixed interval.
//
// The distance is measured with heartbeats. Commit latency is not used, because it also grows on a node that is short
// of CPU time, where more and smaller batches would add to the load.
package pacing

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	largeBytes      = 64 << 10             // minimum size of a large batch
	maxLarge        = 8                    // large batches in flight
	maxSmall        = 32                   // other batches in flight, if they overlap
	minRoundTrip    = 2 * time.Millisecond // minimum round-trip time at which they overlap
	overlapInterval = time.Millisecond     // minimum time between their starts

	// maxCommitDelay is how long a small batch may take, beyond the round trip, before later ones wait for it. During an
	// election, commands would otherwise overtake others that were proposed seconds earlier.
	maxCommitDelay = 50 * time.Millisecond
)

// Pacer paces the batches of one node. One goroutine calls Wait, Linger and Start, in that order, for each batch.
type Pacer struct {
	roundTrip   atomic.Int64  // a time.Duration
	finished    chan struct{} // capacity 1; signaled when a batch finishes
	lingerUntil time.Time

	mu           sync.Mutex  // guards the fields below
	small, large []time.Time // start times of the batches in flight, oldest first
}

// New returns a Pacer for nodes that are close together.
func New() *Pacer { return &Pacer{finished: make(chan struct{}, 1)} }

// SetRoundTrip sets the time that a batch spends on the network, or 0 if it is unknown. Any goroutine may call it.
func (p *Pacer) SetRoundTrip(d time.Duration) { p.roundTrip.Store(int64(d)) }

// window returns the limit on small batches in flight. It covers the round trip and little more, so batches grow
// when commits take longer than that.
func (p *Pacer) window() int {
	rtt := time.Duration(p.roundTrip.Load())
	if rtt < minRoundTrip {
		return 1
	}
	return min(2+int(rtt/overlapInterval), maxSmall)
}

// isFull reports whether the next batch must wait.
func (p *Pacer) isFull() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	overdue := len(p.small) > 0 && time.Since(p.small[0]) > time.Duration(p.roundTrip.Load())+maxCommitDelay
	return overdue || len(p.large) >= maxLarge || len(p.small) >= p.window()
}

// Wait waits until another batch may be in flight. It returns false if stop is closed first.
func (p *Pacer) Wait(stop <-chan struct{}) bool {
	for p.isFull() {
		select {
		case <-p.finished:
		case <-stop:
			return false
		}
	}
	return true
}

// Linger waits for more commands to arrive if the previous batch started very recently. It is called when no command
// is queued and the batch is not full.
func (p *Pacer) Linger() { time.Sleep(time.Until(p.lingerUntil)) }

// Start records that a batch of the given size is in flight, until finish is called. If exclusive is true, no batch
// can start before then, so the caller needs no other goroutine to commit it.
func (p *Pacer) Start(bytes int) (finish func(), exclusive bool) {
	inFlight, now := &p.small, time.Now()
	switch {
	case bytes >= largeBytes:
		inFlight = &p.large
	case p.window() > 1:
		p.lingerUntil = now.Add(overlapInterval)
	default:
		exclusive = true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	*inFlight = append(*inFlight, now)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		i := slices.Index(*inFlight, now)
		*inFlight = slices.Delete(*inFlight, i, i+1)
		select {
		case p.finished <- struct{}{}:
		default:
		}
	}, exclusive
}
