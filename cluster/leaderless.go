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

// leaderContact is when this node was without a leader.
type leaderContact struct {
	mu   sync.Mutex   // guards the rest
	last time.Time    // when it was last known to have one; zero: it has not begun
	gaps []contactGap // the last ones, the oldest first
}

// contactGap is a time in which the node heard of no leader.
type contactGap struct {
	end      time.Time
	duration time.Duration
}

const (
	minContactGap  = 5 * time.Second // shorter ones are nothing: an election, a busy machine
	maxContactGaps = 16
)

// record notes that there was a leader at a time. Who looks only now and then, or was
// stopped or suspended himself, finds the gap all the same.
func (c *leaderContact) record(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !at.After(c.last) {
		return
	}
	if d := elapsedBetween(c.last, at); d >= minContactGap && !c.last.IsZero() {
		c.gaps = append(c.gaps[max(0, len(c.gaps)+1-maxContactGaps):], contactGap{at, d})
	}
	c.last = at
}

// longestGap is the longest gap that lasted beyond a time.
func (c *leaderContact) longestGap(now, since time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.IsZero() {
		return 0
	}
	longest := elapsedBetween(c.last, now)
	for _, g := range c.gaps {
		if g.end.After(since) {
			longest = max(longest, g.duration)
		}
	}
	return longest
}

// elapsedBetween is the time between two moments by the clock that counted more: the monotonic one
// stands still while the machine is suspended.
func elapsedBetween(from, to time.Time) time.Duration {
	return max(0, to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// pollLeaderContact notes whether there is a leader now.
func (n *leaderState) pollLeaderContact() {
	if n.raft.State() == raft.Leader { // raft gives the lead up by itself without a majority
		n.leaderContact.record(time.Now())
	} else if at := n.raft.LastContact(); !at.IsZero() {
		n.leaderContact.record(at)
	}
}

// LongestLeaderless is the longest time in which this node has heard of no leader, of those that
// lasted beyond some moment.
func (n *leaderState) LongestLeaderless(since time.Time) time.Duration {
	if n.link == nil {
		return 0
	}
	n.pollLeaderContact()
	return n.leaderContact.longestGap(time.Now(), since)
}

// Of a node that has no leader.
const (
	leaderlessPollInterval = time.Second
	leaderlessThreshold    = 5 * time.Second // some elections
	leaderlessLogInterval  = time.Minute     // so often the log is told
)

// leaderlessLoop tells the operator of a node that has been without a leader for a while,
// and what the others answer: raft itself only tries again.
func (n *leaderState) leaderlessLoop() {
	var since, logged time.Time
	for host.Sleep(n.ctx, leaderlessPollInterval) == nil {
		n.pollLeaderContact()
		now := time.Now()
		switch {
		case n.Leader() != "":
			if !logged.IsZero() {
				n.log.Info("this node has a leader again", "leader", n.Leader(), "without", now.Sub(since).Round(time.Second))
			}
			since, logged = time.Time{}, time.Time{}
			n.leaderlessReason.Store(nil)
		case since.IsZero():
			since = now
		case now.Sub(since) >= leaderlessThreshold:
			reason := n.describePeers(n.ctx)
			n.leaderlessReason.Store(&reason)
			if logged.IsZero() || now.Sub(logged) >= leaderlessLogInterval {
				logged = now
				n.log.Warn("this node has no leader and cannot store mail until a quorum is reachable", "for", now.Sub(since).Round(time.Second), "others", reason)
			}
		}
	}
}

// LeaderlessReason says why this node has been without a leader for a while: what the other
// members answer. Empty: it has one, or had not long ago.
func (n *leaderState) LeaderlessReason() string {
	if reason := n.leaderlessReason.Load(); reason != nil {
		return *reason
	}
	return ""
}

func (n *leaderState) describePeers(ctx context.Context) string {
	peers := n.PeerNames()
	if len(peers) == 0 {
		return "no other members are known"
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	reports := make([]string, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			s, err := n.fetchStatus(ctx, peer)
			switch {
			case err != nil:
				reports[i] = fmt.Sprintf("%s: %s", peer, rpcErrorText(err))
			case len(s.NotReady) > 0:
				reports[i] = fmt.Sprintf("%s reports: %s", peer, strings.Join(s.NotReady, ", "))
			default:
				reports[i] = peer + " is reachable and ready; this node may have been removed from the cluster"
			}
		})
	}
	wg.Wait()
	return strings.Join(reports, "; ")
}
