package cluster

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/consensus/clock"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
)

// The leader's time becomes the time of the whole cluster and never goes backwards, so no node relies on its own
// wall clock alone. A node queries its peers' clocks at startup, before it acts as leader, and periodically. If its
// own clock disagrees with the median, it uses the median, advanced by the monotonic clock (cluster/consensus/clock).

const (
	clockSyncInterval          = time.Minute            // between clock comparisons
	simulatedClockSyncInterval = 10 * time.Minute       // the same with Options.SimulatedTime
	clockSyncRetry             = 250 * time.Millisecond // pause after a comparison without a quorum
	clockQueryTimeout          = time.Second            // for the peers' responses
	clockSyncTimeout           = 3 * time.Second        // how long a leader waits for the clocks of a quorum
)

// clockSync is the component of a Node that provides the cluster time and compares it with the peers' clocks.
type clockSync struct {
	*leaderState
	clock       *clock.Clock
	clockSynced atomic.Bool // the clock may be used to timestamp entries; see awaitClockSync
}

// Now returns the cluster time. Timestamps in records must be compared with it, never with time.Now. It never goes
// backwards and is never earlier than an entry that this node has applied.
func (n *clockSync) Now() mail.Time { return n.clock.Now() }

// clockLoop periodically compares the local clock with the peers' clocks.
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

// awaitClockSync waits until this node's clock may be used to timestamp entries: a quorum has reported its time, or
// clockSyncTimeout has passed.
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

// syncClock queries the peers' clocks and updates the clock offset. It reports whether a quorum responded.
func (n *clockSync) syncClock(ctx context.Context) bool {
	peers := n.PeerNames()
	if len(peers) == 0 && n.identity.Joined {
		return false // the member list is not known yet
	}
	ctx, cancel := context.WithTimeout(ctx, clockQueryTimeout)
	defer cancel()
	offsets := make([]time.Duration, len(peers))
	errs := concurrent.Map(len(peers), func(i int) (err error) {
		offsets[i], err = n.fetchClockOffset(ctx, peers[i])
		return err
	})
	samples := []time.Duration{0}
	for i, err := range errs {
		if err == nil {
			samples = append(samples, offsets[i])
		}
	}
	if quorum := (len(peers)+1)/2 + 1; len(samples) < quorum {
		return false
	}
	n.clock.SetQuorumOffset(median(samples), n.progress().now)
	n.clockSynced.Store(true)
	return true
}

// fetchClockOffset returns how far a peer's wall clock is ahead of the local one.
func (n *clockSync) fetchClockOffset(ctx context.Context, node string) (time.Duration, error) {
	start := time.Now()
	s, err := n.fetchStatus(ctx, node)
	if err != nil {
		return 0, err
	}
	return s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(start)/2, nil
}

// median returns the median of samples. For an even count it returns the lower middle value, because a cluster time
// that is behind can be advanced, but a time that is ahead cannot be set back.
func median(samples []time.Duration) time.Duration {
	samples = slices.Sorted(slices.Values(samples))
	return samples[(len(samples)-1)/2]
}

// ClockOffset returns how far the local wall clock was ahead of the peers' clocks at the last comparison. It is
// zero if there are no peers.
func (n *clockSync) ClockOffset() time.Duration { return n.clock.Skew() }
