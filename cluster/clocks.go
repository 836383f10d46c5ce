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
	clocksEvery = time.Minute            // so often the clocks are compared
	clocksStill = 10 * time.Minute       // where time is simulated
	clocksAgain = 250 * time.Millisecond // after a try that a majority did not answer
	clocksTime  = time.Second            // for an answer
	clocksMost  = 3 * time.Second        // that a leader waits for a majority's clocks
)

// clocks is the time by which this node decides.
type clocks struct {
	*lead
	clock *clock.Clock
	timed atomic.Bool // clock may be stamped on entries, see settleClock
}

// Now is the time by which this node decides: whatever is compared with a time in
// a row is compared with this, never with time.Now. It never goes back and is
// never before the time of an entry that was applied here.
func (n *clocks) Now() mail.Time { return n.clock.Now() }

// clockLoop compares the clocks.
func (n *clocks) clockLoop() {
	every := clocksEvery
	if n.opts.Still {
		every = clocksStill
	}
	for {
		pause := every
		if !n.compareClocks(n.ctx) {
			pause = clocksAgain
		}
		if host.Sleep(n.ctx, pause) != nil {
			return
		}
	}
}

// settleClock returns when this node's time may stand in entries: a majority of the
// clocks was asked, or does not answer although the node leads.
func (n *clocks) settleClock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, clocksMost)
	defer cancel()
	for !n.timed.Load() && !n.compareClocks(ctx) {
		if host.Sleep(ctx, clocksAgain) != nil {
			n.log.Warn("cannot get the time from the other nodes; using the local clock")
			break
		}
	}
	n.timed.Store(true)
}

// compareClocks asks the others what time it is; false: too few have answered.
func (n *clocks) compareClocks(ctx context.Context) bool {
	others := n.Others()
	if len(others) == 0 && n.identity.Joined {
		return false // it does not know them yet
	}
	ctx, cancel := context.WithTimeout(ctx, clocksTime)
	defer cancel()
	ahead := make([]time.Duration, len(others))
	known := make([]bool, len(others))
	errs := each(len(others), func(i int) (err error) {
		ahead[i], known[i], err = n.askClock(ctx, others[i])
		return err
	})
	all, answers := []time.Duration{0}, 1
	for i, err := range errs {
		if err == nil {
			answers++
		}
		if known[i] {
			all = append(all, ahead[i])
		}
	}
	most := (len(others)+1)/2 + 1
	if answers < most {
		return false
	}
	if len(all) >= most { // older builds do not tell their time
		n.clock.SetQuorumOffset(middle(all), n.place().now)
	}
	n.timed.Store(true)
	return true
}

// askClock tells how far another node's wall clock is ahead of this one's.
func (n *clocks) askClock(ctx context.Context, node string) (ahead time.Duration, known bool, err error) {
	began := time.Now()
	s, err := n.askStatus(ctx, node)
	if err != nil || s.Clock.IsZero() {
		return 0, false, err
	}
	return s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(began)/2, true, nil
}

// middle is the median, of an even number the earlier one: time that was too early can be
// made up for, and time that was too late cannot.
func middle(all []time.Duration) time.Duration {
	all = slices.Sorted(slices.Values(all))
	return all[(len(all)-1)/2]
}

// ClockOff is how far this node's wall clock is ahead of the others' as it last was; zero
// where there are none.
func (n *clocks) ClockOff() time.Duration { return n.clock.Skew() }
