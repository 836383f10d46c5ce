package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A node that shuts down first transfers leadership and lets its sessions finish. Both steps need a quorum. If all
// nodes stop at once, the last one would wait in vain for a leader, and its sessions for commits, so a stopping
// node polls which voters remain. A node that has finished its own work also lingers for peers that have not,
// because a delivery whose result cannot be committed would be repeated.

const (
	resignTimeout = 5 * time.Second
	resignRetry   = 100 * time.Millisecond

	voterPollTimeout  = time.Second            // for a voter's status response
	voterPollInterval = 250 * time.Millisecond // between polls of the voters
	quorumLossTimeout = 3 * time.Second        // time without a quorum after which pending proposals fail

	lingerTimeout = 15 * time.Second // how long a node waits for its peers to finish
)

// departure is the shutdown state of a node.
type departure struct {
	once       sync.Once
	leaving    chan struct{} // closed by Resign
	quorumLost chan struct{} // closed when no quorum is left to commit changes
	drained    atomic.Bool   // this node has no work in progress
}

// errQuorumLost fails pending proposals when the quorum is lost during shutdown. As with any error of kind
// Unavailable, the outcome is unknown.
var errQuorumLost = mail.Failf(mail.Unavailable, "the other nodes are unreachable, and %w", mail.ErrEnding)

func (n *leaderState) isLeaving() bool {
	select {
	case <-n.departure.leaving:
		return true
	default:
		return false
	}
}

// Resign transfers leadership before this node stops accepting mail, so that clients need not wait for an election.
// It returns when another node is the leader, when too few voters remain for a quorum, or after resignTimeout.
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
		} else if misses++; misses > 1 { // a single miss may be a busy node
			if n.raft.State() == raft.Leader {
				n.log.Info("not transferring leadership: too few nodes remain for a quorum", "stay", counts.staying, "needed", counts.quorum)
			}
			return
		}
		if counts.staying >= counts.quorum && n.raft.State() == raft.Leader && n.TransferLeadership(ctx, "") == nil {
			continue
		}
		// A lagging or unreachable follower can make an attempt fail.
		if host.Sleep(ctx, resignRetry) != nil {
			n.log.Info("leadership transfer timed out; the other nodes will elect a new leader")
			return
		}
	}
}

// watchQuorum polls the voters once this node is shutting down, and closes quorumLost when nothing can be
// committed.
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

// lingerForPeers delays the shutdown of this drained node while other stopping nodes still have work in progress
// and need it for a quorum.
func (n *leaderState) lingerForPeers() {
	if n.link == nil || n.Failed() != nil || n.isSoleNode() {
		return
	}
	n.departure.drained.Store(true)
	ctx, cancel := context.WithTimeout(n.ctx, lingerTimeout)
	defer cancel()
	for idlePolls := 0; idlePolls < 2; { // a busy node may miss a single poll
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

// voterCounts summarizes the status of the other voters.
type voterCounts struct {
	reachable int // responded to the poll
	staying   int // reachable and not shutting down
	draining  int // shutting down, with work in progress
	quorum    int // size of a majority of all voters, including this node
}

// pollVoters fetches the status of the other voters. It returns as soon as the staying ones form a majority of all
// voters.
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
