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

// lead is who orders commands, and what there is to know about that.
type lead struct {
	*members
	raft     *raft.Raft
	trans    *rafttransport.Transport // raft's; nil: there is no link
	leads    atomic.Bool              // this node, with all that was committed before applied here
	applying fulldisk.Stopwatch       // entries are being applied
	touch    touch                    // with a leader
	answers  answers                  // of the others, while this node leads
	lonely   atomic.Pointer[string]   // what the others answer while there is no leader
	company  company                  // of a node that is leaving
	refused  refused
	asking   asking
}

// asking counts who waits for an answer of raft. Once it is shut down it gives none any more, and
// they would wait for ever: so its end waits for them, and lets nobody else ask. Those of this
// node's own batches are proposer.work.
type asking struct {
	mu    sync.Mutex // guards over
	over  bool
	under sync.WaitGroup
}

// begin reports whether raft can be asked; then under is to be told when it has answered.
func (a *asking) begin() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.over {
		a.under.Add(1)
	}
	return !a.over
}

// end waits for a node that has failed no longer than raft takes if it still answers.
func (a *asking) end(failing <-chan struct{}) {
	a.mu.Lock()
	a.over = true
	a.mu.Unlock()
	done := make(chan struct{})
	go func() { a.under.Wait(); close(done) }()
	select {
	case <-done:
		return
	case <-failing:
	}
	select {
	case <-done:
	case <-time.After(closePatience / 2):
	}
}

// leader names who orders commands now, as far as this node knows, and the term;
// empty: nobody.
//
// Raft forgets the leader before a new term begins, so who is named between two looks at
// the same term leads in it. One of an earlier term must not be taken for that of the new
// one: a batch for which he does not answer any more would wait for the end of the new
// term, which may last for months (outbox). A heartbeat that races with the term change can
// still restore the previous leader's ID for a moment; see watch.
func (n *lead) leader() (node string, term uint64) {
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
func (n *lead) Leader() string {
	node, _ := n.leader()
	return node
}

// whyNot adds to an error what may be the reason that nothing is committed.
func (n *lead) whyNot() string {
	if n.link == nil {
		return ""
	}
	if leader := n.Leader(); leader != "" {
		return fmt.Sprintf(" (the leader is %s)", leader)
	}
	return " (no quorum; \"bsmtpd cluster status\" shows the unreachable nodes)"
}

// leadLoop follows raft's changes of the lead.
func (n *Node) leadLoop() {
	for {
		select {
		case <-n.stop:
			return
		case leads := <-n.raft.LeaderCh():
			if leads && n.takeLead() {
				n.log.Info("this node is now the leader", "term", n.raft.CurrentTerm())
				n.tellLead(true)
			} else {
				n.tellLead(false)
			}
		}
	}
}

// takeLead begins a term: its first entry tells all nodes that batches of earlier
// terms are over (outbox), and when it is applied here so is all that was committed
// before. It waits behind no other batch: those that went to the last leader wait for it.
func (n *Node) takeLead() bool {
	n.settleClock(n.ctx)
	for n.raft.State() == raft.Leader {
		first := &proposal{done: make(chan machine.Reply, 1)}
		n.proposer.carry(newParcel([]*proposal{first}))
		if r := <-first.done; r.Err == nil && n.raft.State() == raft.Leader {
			return true
		}
		if host.Sleep(n.ctx, leaderPause) != nil || n.Failed() != nil {
			return false
		}
	}
	return false
}

func (n *Node) tellLead(on bool) {
	if on {
		n.answers.begin()
	}
	if n.leads.Swap(on) == on && !on {
		return
	}
	if n.opts.Leading != nil {
		n.opts.Leading(on)
	}
	if on {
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

// Transfer gives the lead to a node, or to the one that is the most up to date.
func (n *lead) Transfer(ctx context.Context, to string) error {
	if !n.asking.begin() {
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
		defer n.asking.under.Done()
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

// answers is when the others last answered this node, while it leads: it must know how long
// it has heard nothing of one before it gives that one's work to others.
type answers struct {
	mu    sync.Mutex // guards the rest
	since time.Time  // the lead
	last  map[string]time.Time
}

func (a *answers) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since, a.last = time.Now(), map[string]time.Time{}
}

func (a *answers) note(node string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last != nil {
		a.last[node] = time.Now()
	}
}

// Silent is how long this node, which leads, has heard nothing of another one; at most as
// long as it leads.
func (n *lead) Silent(node string) time.Duration {
	a := &n.answers
	a.mu.Lock()
	defer a.mu.Unlock()
	if !n.leads.Load() {
		return 0
	}
	from := a.since
	if last := a.last[node]; last.After(from) {
		from = last
	}
	return time.Since(from)
}
