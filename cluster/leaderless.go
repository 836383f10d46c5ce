package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"

	"github.com/hashicorp/raft"
)

// Who works for the cluster and hears of no leader cannot know whether others have taken
// over what he does. How long that was is kept here; what follows from it is decided by
// whoever asks.

// touch is when this node was without a leader.
type touch struct {
	mu   sync.Mutex // guards the rest
	last time.Time  // when it was last known to have one; zero: it has not begun
	gaps []gap      // the last ones, the oldest first
}

// gap is a time in which the node heard of no leader.
type gap struct {
	end  time.Time
	long time.Duration
}

const (
	gapLeast = 5 * time.Second // shorter ones are nothing: an election, a busy machine
	gapsMost = 16
)

// heard notes that there was a leader at a time. Who looks only now and then, or was
// stopped or suspended himself, finds the gap all the same.
func (t *touch) heard(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !at.After(t.last) {
		return
	}
	if long := passed(t.last, at); long >= gapLeast && !t.last.IsZero() {
		t.gaps = append(t.gaps[max(0, len(t.gaps)+1-gapsMost):], gap{at, long})
	}
	t.last = at
}

// longest is the longest gap that lasted beyond a time.
func (t *touch) longest(now, since time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last.IsZero() {
		return 0
	}
	most := passed(t.last, now)
	for _, g := range t.gaps {
		if g.end.After(since) {
			most = max(most, g.long)
		}
	}
	return most
}

// passed is the time between two moments by the clock that counted more: the monotonic one
// stands still while the machine is suspended.
func passed(from, to time.Time) time.Duration {
	return max(0, to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// lookForLeader notes whether there is a leader now.
func (n *lead) lookForLeader() {
	if n.raft.State() == raft.Leader { // raft gives the lead up by itself without a majority
		n.touch.heard(time.Now())
	} else if at := n.raft.LastContact(); !at.IsZero() {
		n.touch.heard(at)
	}
}

// Apart is the longest time in which this node has heard of no leader, of those that
// lasted beyond some moment.
func (n *lead) Apart(since time.Time) time.Duration {
	if n.link == nil {
		return 0
	}
	n.lookForLeader()
	return n.touch.longest(time.Now(), since)
}

// Of a node that has no leader.
const (
	lonelyLook  = time.Second
	lonelyAfter = 5 * time.Second // some elections
	lonelyTell  = time.Minute     // so often the log is told
)

// watchLead tells the operator of a node that has been without a leader for a while,
// and what the others answer: raft itself only tries again.
func (n *lead) watchLead() {
	var since, told time.Time
	for host.Sleep(n.ctx, lonelyLook) == nil {
		n.lookForLeader()
		now := time.Now()
		switch {
		case n.Leader() != "":
			if !told.IsZero() {
				n.log.Info("this node has a leader again", "leader", n.Leader(), "without", now.Sub(since).Round(time.Second))
			}
			since, told = time.Time{}, time.Time{}
			n.lonely.Store(nil)
		case since.IsZero():
			since = now
		case now.Sub(since) >= lonelyAfter:
			others := n.askWhy(n.ctx)
			n.lonely.Store(&others)
			if told.IsZero() || now.Sub(told) >= lonelyTell {
				told = now
				n.log.Warn("this node has no leader and cannot store mail until a quorum is reachable", "for", now.Sub(since).Round(time.Second), "others", others)
			}
		}
	}
}

// Lonely says why this node has been without a leader for a while: what the other
// members answer. Empty: it has one, or had not long ago.
func (n *lead) Lonely() string {
	if why := n.lonely.Load(); why != nil {
		return *why
	}
	return ""
}

func (n *lead) askWhy(ctx context.Context) string {
	others := n.Others()
	if len(others) == 0 {
		return "no other members are known"
	}
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	said := make([]string, len(others))
	var wg sync.WaitGroup
	for i, o := range others {
		wg.Go(func() {
			s, err := n.askStatus(ctx, o)
			switch {
			case err != nil:
				said[i] = fmt.Sprintf("%s: %s", o, plain(err))
			case len(s.NotReady) > 0:
				said[i] = fmt.Sprintf("%s reports: %s", o, strings.Join(s.NotReady, ", "))
			default:
				said[i] = o + " is reachable and ready; this node may have been removed from the cluster"
			}
		})
	}
	wg.Wait()
	return strings.Join(said, "; ")
}
