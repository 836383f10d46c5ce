package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/fulldisk"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/rafttransport"
	"bsmtpd/host"
	"bsmtpd/internal/command"
)

// leaderState is who orders commands, and what there is to know about that.
type leaderState struct {
	*members
	raft             *raft.Raft
	trans            *rafttransport.Transport // raft's; nil: there is no link
	leaderReady      atomic.Bool              // this node, with all that was committed before applied here
	applying         fulldisk.Stopwatch       // entries are being applied
	leaderContact    leaderContact            // with a leader
	peerContacts     peerContacts             // of the others, while this node leads
	leaderlessReason atomic.Pointer[string]   // what the others answer while there is no leader
	departure        departure                // of a node that is leaving
	snapshotBackoff  snapshotBackoff
	raftCalls        callGate
}

// callGate counts who waits for an answer of raft. Once it is shut down it gives none any more, and
// they would wait for ever: so its end waits for them, and lets nobody else ask. Those of this
// node's own batches are proposer.work.
type callGate struct {
	mu     sync.Mutex // guards over
	closed bool
	active sync.WaitGroup
}

// begin reports whether raft can be asked; then under is to be told when it has answered.
func (g *callGate) begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.active.Add(1)
	}
	return !g.closed
}

// closeAndWait waits for a node that has failed no longer than raft takes if it still answers.
func (g *callGate) closeAndWait(failing <-chan struct{}) {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	done := make(chan struct{})
	go func() { g.active.Wait(); close(done) }()
	select {
	case <-done:
		return
	case <-failing:
	}
	select {
	case <-done:
	case <-time.After(closeGrace / 2):
	}
}

// leaderAndTerm names who orders commands now, as far as this node knows, and the term;
// empty: nobody.
//
// Raft forgets the leader before a new term begins, so who is named between two looks at
// the same term leads in it. One of an earlier term must not be taken for that of the new
// one: a batch for which he does not answer any more would wait for the end of the new
// term, which may last for months (outbox). A heartbeat that races with the term change can
// still restore the previous leader's ID for a moment; see watch.
func (n *leaderState) leaderAndTerm() (node string, term uint64) {
	for {
		term = n.raft.CurrentTerm()
		_, id := n.raft.LeaderWithID()
		if n.raft.CurrentTerm() == term {
			return string(id), term
		}
	}
}

// Leader names the node that orders commands now, as far as this one knows; empty:
// it knows of none.
func (n *leaderState) Leader() string {
	node, _ := n.leaderAndTerm()
	return node
}

// leaderHint adds to an error what may be the reason that nothing is committed.
func (n *leaderState) leaderHint() string {
	if n.link == nil {
		return ""
	}
	if leader := n.Leader(); leader != "" {
		return fmt.Sprintf(" (the leader is %s)", leader)
	}
	return " (no quorum; \"bsmtpd cluster status\" shows the unreachable nodes)"
}

// leadershipLoop follows raft's changes of the lead.
func (n *Node) leadershipLoop() {
	for {
		select {
		case <-n.stop:
			return
		case isLeader := <-n.raft.LeaderCh():
			if isLeader && n.beginTerm() {
				n.log.Info("this node is now the leader", "term", n.raft.CurrentTerm())
				n.setLeading(true)
			} else {
				n.setLeading(false)
			}
		}
	}
}

// beginTerm begins a term: its first entry tells all nodes that batches of earlier
// terms are over (outbox), and when it is applied here so is all that was committed
// before. It waits behind no other batch: those that went to the last leader wait for it.
func (n *Node) beginTerm() bool {
	n.awaitClockSync(n.ctx)
	for n.raft.State() == raft.Leader {
		first := &proposal{done: make(chan machine.Reply, 1)}
		n.proposer.commitBatch(newBatch([]*proposal{first}))
		if r := <-first.done; r.Err == nil && n.raft.State() == raft.Leader {
			return true
		}
		if host.Sleep(n.ctx, leaderPollInterval) != nil || n.Failed() != nil {
			return false
		}
	}
	return false
}

func (n *Node) setLeading(leading bool) {
	if leading {
		n.peerContacts.reset()
	}
	if n.leaderReady.Swap(leading) == leading && !leading {
		return
	}
	if n.opts.OnLeadership != nil {
		n.opts.OnLeadership(leading)
	}
	if leading {
		n.wg.Go(func() { n.proposeSettings(n.ctx) })
	}
}

// proposeSettings makes the numbers of this node's configuration those of all.
func (n *proposer) proposeSettings(ctx context.Context) error {
	if n.opts.Settings == (machine.Settings{}) || n.opts.Settings == n.Settings() {
		return nil
	}
	return command.Do(ctx, n, n.opts.Settings)
}

// TransferLeadership gives the lead to a node, or to the one that is the most up to date.
func (n *leaderState) TransferLeadership(ctx context.Context, to string) error {
	if !n.raftCalls.begin() {
		return errStopping
	}
	var f raft.Future
	if to == "" {
		f = n.raft.LeadershipTransfer()
	} else {
		f = n.raft.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to))
	}
	done := make(chan error, 1)
	go func() {
		defer n.raftCalls.active.Done()
		done <- f.Error()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-n.stop:
		return errStopping
	}
}

// peerContacts is when the others last answered this node, while it leads: it must know how long
// it has heard nothing of one before it gives that one's work to others.
type peerContacts struct {
	mu    sync.Mutex // guards the rest
	since time.Time  // the lead
	last  map[string]time.Time
}

func (c *peerContacts) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since, c.last = time.Now(), map[string]time.Time{}
}

func (c *peerContacts) record(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last != nil {
		c.last[node] = time.Now()
	}
}

// SinceContact is how long this node, which leads, has heard nothing of another one; at most as
// long as it leads.
func (n *leaderState) SinceContact(node string) time.Duration {
	c := &n.peerContacts
	c.mu.Lock()
	defer c.mu.Unlock()
	if !n.leaderReady.Load() {
		return 0
	}
	from := c.since
	if last := c.last[node]; last.After(from) {
		from = last
	}
	return time.Since(from)
}
