package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A node that stops gives the lead away first, and its sessions finish what they do. Both
// need others that stay. Where all stop at once the last of them would wait for somebody
// to lead, and its sessions for results that nobody commits: so it looks who is there. And
// whoever has ended its own affairs stays for those that have not: what they have sent and
// cannot note any more would be sent a second time.

const (
	resignTimeout = 5 * time.Second
	resignRetry   = 100 * time.Millisecond

	voterPollTimeout  = time.Second            // how long another node may take to say that it is there
	voterPollInterval = 250 * time.Millisecond // between two questions
	quorumLossTimeout = 3 * time.Second        // without a majority until nothing is waited for

	lingerTimeout = 15 * time.Second // that a node stays for others
)

// departure is what a node that is leaving knows of the others.
type departure struct {
	once       sync.Once
	leaving    chan struct{} // closed when Resign was called
	quorumLost chan struct{} // closed when there is no majority any more to commit anything
	drained    atomic.Bool   // this node has nothing under way any more
}

// errQuorumLost leaves open what becomes of a change, as any error of kind Unavailable.
var errQuorumLost = &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("the other nodes are unreachable, and %w", mail.ErrEnding)}

func (n *leaderState) isLeaving() bool {
	select {
	case <-n.departure.leaving:
		return true
	default:
		return false
	}
}

// Resign gives the lead away before this node stops taking mail, so that nobody waits
// for an election. It returns when another node leads, when too few stay for that, or
// after resignTimeout at most.
func (n *leaderState) Resign(ctx context.Context) {
	if n.link == nil || n.Failed() != nil || n.isSoleNode() {
		return
	}
	n.departure.once.Do(func() { close(n.departure.leaving) })
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()
	for misses := 0; n.raft.State() == raft.Leader || n.Leader() == ""; {
		counts := n.pollVoters(ctx)
		if counts.staying >= counts.quorum {
			misses = 0
		} else if misses++; misses > 1 { // once may be a node that is busy
			if n.raft.State() == raft.Leader {
				n.log.Info("not transferring leadership: too few nodes remain for a quorum", "stay", counts.staying, "needed", counts.quorum)
			}
			return
		}
		if counts.staying >= counts.quorum && n.raft.State() == raft.Leader && n.TransferLeadership(ctx, "") == nil {
			continue
		}
		// A follower that is far behind, or away, may make one try fail.
		if host.Sleep(ctx, resignRetry) != nil {
			n.log.Info("leadership transfer timed out; the other nodes will elect a new leader")
			return
		}
	}
}

// watchQuorum finds out, once this node is leaving, that nothing can be committed any
// more.
func (n *leaderState) watchQuorum() {
	select {
	case <-n.departure.leaving:
	case <-n.stop:
		return
	}
	since := time.Now()
	for host.Sleep(n.ctx, voterPollInterval) == nil {
		counts := n.pollVoters(n.ctx)
		switch now := time.Now(); {
		case counts.reachable+1 >= counts.quorum:
			since = now
		case now.Sub(since) >= quorumLossTimeout:
			n.log.Info("the other nodes are unreachable; not waiting for pending changes")
			close(n.departure.quorumLost)
			return
		}
	}
}

// lingerForPeers keeps this node, which has nothing under way any more, for others that are
// leaving too and still have, as long as they need it for a majority.
func (n *leaderState) lingerForPeers() {
	if n.link == nil || n.Failed() != nil || n.isSoleNode() {
		return
	}
	n.departure.drained.Store(true)
	ctx, cancel := context.WithTimeout(n.ctx, lingerTimeout)
	defer cancel()
	for idlePolls := 0; idlePolls < 2; { // once may be a node that is too busy to answer
		counts := n.pollVoters(ctx)
		if counts.staying >= counts.quorum {
			return
		}
		if idlePolls++; counts.draining > 0 && counts.reachable+1 >= counts.quorum {
			idlePolls = 0
		}
		if host.Sleep(ctx, resignRetry) != nil {
			return
		}
	}
}

// voterCounts are the other nodes with a vote.
type voterCounts struct {
	reachable int // that answer
	staying   int // of them: that are not leaving
	draining  int // that are leaving and have something under way
	quorum    int // make a majority, with this node
}

// pollVoters asks the others. It waits for no more than a majority that stays.
func (n *leaderState) pollVoters(ctx context.Context) (counts voterCounts) {
	f := n.raft.GetConfiguration()
	if f.Error() != nil {
		return voterCounts{quorum: 1}
	}
	ctx, cancel := context.WithTimeout(ctx, voterPollTimeout)
	defer cancel()
	results := make(chan voterCounts, len(f.Configuration().Servers))
	voters, polled := 0, 0
	for _, s := range f.Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) == n.opts.Node {
			continue
		}
		polled++
		go func() {
			st, err := n.fetchStatus(ctx, string(s.ID))
			switch {
			case err != nil:
				results <- voterCounts{}
			case !st.Leaving:
				results <- voterCounts{reachable: 1, staying: 1}
			case !st.Drained:
				results <- voterCounts{reachable: 1, draining: 1}
			default:
				results <- voterCounts{reachable: 1}
			}
		}()
	}
	counts.quorum = voters/2 + 1
	for range polled {
		a := <-results
		counts.reachable, counts.staying, counts.draining = counts.reachable+a.reachable, counts.staying+a.staying, counts.draining+a.draining
		if counts.staying >= counts.quorum {
			break
		}
	}
	return counts
}
