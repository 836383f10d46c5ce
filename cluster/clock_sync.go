package cluster

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/clock"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// The leader's time becomes everybody's, and never goes back. So no node goes by its own
// wall clock alone: it asks the others for theirs, when it starts, before it leads, and
// then now and again. What their middle says counts, carried on with the monotonic clock,
// where its own is another (cluster/clock).

const (
	clockSyncInterval          = time.Minute            // so often the clocks are compared
	simulatedClockSyncInterval = 10 * time.Minute       // where time is simulated
	clockSyncRetry             = 250 * time.Millisecond // after a try that a majority did not answer
	clockQueryTimeout          = time.Second            // for an answer
	clockSyncTimeout           = 3 * time.Second        // that a leader waits for a majority's clocks
)

// clockSync is the time by which this node decides.
type clockSync struct {
	*leaderState
	clock       *clock.Clock
	clockSynced atomic.Bool // clock may be stamped on entries, see awaitClockSync
}

// Now is the time by which this node decides: whatever is compared with a time in
// a row is compared with this, never with time.Now. It never goes back and is
// never before the time of an entry that was applied here.
func (n *clockSync) Now() mail.Time { return n.clock.Now() }

// clockLoop compares the clocks.
func (n *clockSync) clockLoop() {
	interval := clockSyncInterval
	if n.opts.SimulatedTime {
		interval = simulatedClockSyncInterval
	}
	for {
		pause := interval
		if !n.syncClock(n.ctx) {
			pause = clockSyncRetry
		}
		if host.Sleep(n.ctx, pause) != nil {
			return
		}
	}
}

// awaitClockSync returns when this node's time may stand in entries: a majority of the
// clocks was asked, or does not answer although the node leads.
func (n *clockSync) awaitClockSync(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, clockSyncTimeout)
	defer cancel()
	for !n.clockSynced.Load() && !n.syncClock(ctx) {
		if host.Sleep(ctx, clockSyncRetry) != nil {
			n.log.Warn("cannot get the time from the other nodes; using the local clock")
			break
		}
	}
	n.clockSynced.Store(true)
}

// syncClock asks the others what time it is; false: too few have answered.
func (n *clockSync) syncClock(ctx context.Context) bool {
	peers := n.PeerNames()
	if len(peers) == 0 && n.identity.Joined {
		return false // it does not know them yet
	}
	ctx, cancel := context.WithTimeout(ctx, clockQueryTimeout)
	defer cancel()
	offsets := make([]time.Duration, len(peers))
	known := make([]bool, len(peers))
	errs := inParallel(len(peers), func(i int) (err error) {
		offsets[i], known[i], err = n.fetchClockOffset(ctx, peers[i])
		return err
	})
	samples, responses := []time.Duration{0}, 1
	for i, err := range errs {
		if err == nil {
			responses++
		}
		if known[i] {
			samples = append(samples, offsets[i])
		}
	}
	quorum := (len(peers)+1)/2 + 1
	if responses < quorum {
		return false
	}
	if len(samples) >= quorum { // older builds do not tell their time
		n.clock.SetQuorumOffset(median(samples), n.progress().now)
	}
	n.clockSynced.Store(true)
	return true
}

// fetchClockOffset tells how far another node's wall clock is ahead of this one's.
func (n *clockSync) fetchClockOffset(ctx context.Context, node string) (offset time.Duration, known bool, err error) {
	start := time.Now()
	s, err := n.fetchStatus(ctx, node)
	if err != nil || s.Clock.IsZero() {
		return 0, false, err
	}
	return s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(start)/2, true, nil
}

// median is the median, of an even number the earlier one: time that was too early can be
// made up for, and time that was too late cannot.
func median(samples []time.Duration) time.Duration {
	samples = slices.Sorted(slices.Values(samples))
	return samples[(len(samples)-1)/2]
}

// ClockOffset is how far this node's wall clock is ahead of the others' as it last was; zero
// where there are none.
func (n *clockSync) ClockOffset() time.Duration { return n.clock.Skew() }
