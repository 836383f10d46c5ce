package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/consensus/health"
	"bsmtpd/cluster/consensus/rafttransport"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// leaderState is the component of a Node that holds the Raft instance and tracks leadership.
type leaderState struct {
	*members
	raft             *raft.Raft
	hasRaft          atomic.Bool              // raft has been set
	trans            *rafttransport.Transport // nil if there is no cluster port
	leaderReady      atomic.Bool              // this node is the leader and has applied all earlier commits
	applying         fulldisk.Stopwatch       // runs while entries are being applied
	leaderContact    leaderContact
	peerContacts     peerContacts           // used while this node is the leader
	leaderlessReason atomic.Pointer[string] // see LeaderlessReason
	departure        departure
	health           health.Monitor
	linkTraffic      atomic.Int64 // see health.Report.Traffic
	snapshotBackoff  snapshotBackoff
	catchingUp       sync.Map // for each follower that is catching up from a snapshot, the term in which it began
	raftCalls        callGate
}

// callGate tracks the goroutines that wait for a Raft future. After Raft has shut down, they would wait forever, so
// shutdown first closes the gate and waits for them. This node's own batches are tracked by proposer.batchWG
// instead.
type callGate struct {
	mu     sync.Mutex // guards closed
	closed bool
	active sync.WaitGroup
}

// begin reports whether Raft may be called. If so, the caller must call g.active.Done when the future has
// completed.
func (g *callGate) begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.active.Add(1)
	}
	return !g.closed
}

// closeAndWait rejects new calls and waits for the active ones. Once the node has failed, it waits only briefly,
// because Raft may never complete them.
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

// leaderAndTerm returns the current leader, or "" if none is known, and the current term.
//
// Raft clears the leader before it starts a new term, so a leader that is read between two equal readings of the
// term belongs to that term. A previous leader must not be paired with the new term: a batch that it never answers
// would stay unresolved until the new term ends, which may take months (see outbox). A heartbeat that races with
// the term change can still restore the previous leader's ID for a moment; see awaitForward.
func (n *leaderState) leaderAndTerm() (node string, term uint64) {
	for {
		term = n.raft.CurrentTerm()
		_, id := n.raft.LeaderWithID()
		if n.raft.CurrentTerm() == term {
			return string(id), term
		}
	}
}

// Leader returns the name of the current leader, or "" if none is known.
func (n *leaderState) Leader() string {
	node, _ := n.leaderAndTerm()
	return node
}

// leaderHint returns a suffix for commit errors that names the leader or points out the missing quorum.
func (n *leaderState) leaderHint() string {
	if n.link == nil {
		return ""
	}
	if leader := n.Leader(); leader != "" {
		return fmt.Sprintf(" (the leader is %s)", leader)
	}
	return " (no quorum, so deliveries have stopped; \"bsmtpd cluster status\" shows the unreachable nodes)"
}

// leadershipLoop handles this node's gains and losses of leadership.
func (n *Node) leadershipLoop() {
	for {
		select {
		case <-n.stop:
			return
		case isLeader := <-n.raft.LeaderCh():
			if n.trans != nil {
				n.trans.NotifyLeadership(isLeader)
			}
			if isLeader && n.beginTerm() {
				n.log.Info("this node is now the leader", "term", n.raft.CurrentTerm())
				n.setLeading(true)
			} else {
				n.setLeading(false)
			}
		}
	}
}

// beginTerm commits an empty entry at the start of this node's term, and reports whether it succeeded while still
// the leader. The entry shows all nodes that pending batches of earlier terms can no longer take effect (see
// outbox). Once it is applied locally, so are all earlier commits. It bypasses the batch queue, because batches
// that were sent to the previous leader are waiting for it.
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

// TransferLeadership transfers leadership to the named node or, if to is empty, to the most up-to-date one,
// preferring nodes that are not degraded. It refuses a paused node, unless all voters are paused.
func (n *leaderState) TransferLeadership(ctx context.Context, to string) error {
	if to == "" {
		to = n.health.Verdict().Preferred
	}
	if fault := n.health.Verdict().Faults[health.Fault{Node: to, Kind: health.Paused}]; fault != "" {
		return mail.Failf(mail.Conflict, "node %s cannot lead, because no node would deliver mail: %s", to, fault)
	}
	// Raft rejects all commands during a transfer. Its timeout does not end a second transfer to a follower whose
	// replication is still busy, so the cluster would stop until that follower has caught up.
	if term, found := n.catchingUp.Load(to); found && term == n.raft.CurrentTerm() {
		return mail.Failf(mail.Conflict, "node %s is still catching up; see \"bsmtpd cluster status\" for its progress", to)
	}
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

// peerContacts records when each follower last responded to this leader. The leader reassigns a node's work only
// after the node has been silent for long enough.
type peerContacts struct {
	mu    sync.Mutex // guards the fields below
	since time.Time  // when this node became the leader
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

// SinceContact returns the time since a peer last responded to this leader, or since this node became the leader if
// that is shorter. It returns 0 on a follower.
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
