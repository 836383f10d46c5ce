package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// In a resync a member starts with an empty log and state, and receives both from the leader as a new node would
// (see datadir.RequestResync). The member stays a voter, so it must keep its Raft promises. It does not vote in any
// term in which it may have voted, votes only for candidates that have all entries it has acknowledged, and does
// not stand for election until it has caught up.
//
// If there is only one other voter, that voter has every committed entry, and no other node can be elected. It gets
// the vote even if it lacks the member's uncommitted entries; see soleVoter.

const (
	voteBoundsTimeout = 30 * time.Second // how long a start waits for all members if its own log was unreadable
	resyncRetry       = time.Second
)

// canResync reports whether the node's member list has another voter, which could become its leader.
// It does not read the log or the state store.
func canResync(h host.Host, dir, node string) bool { return len(otherVoters(h, dir, node)) > 0 }

// otherVoters returns the other voters in a node's member list, or nil if the list is unreadable or
// lacks the node itself.
func otherVoters(h host.Host, dir, node string) (voters []string) {
	p, err := datadir.LoadPeers(h, dir)
	if err != nil || !p.Contains(node, nil) {
		return nil
	}
	for _, m := range p.Members {
		if m.Node != node && !m.Learner {
			voters = append(voters, m.Node)
		}
	}
	return voters
}

// soleVoter is the only other voter of a node in a resync. It needs only the entries that the node
// knew to be committed. It has those unless it has lost data, or was down while a third voter left.
type soleVoter struct {
	node      string
	committed logPosition
}

// RequestResync makes the next start of a stopped node replace its state with the leader's, and requeue
// the messages that the cluster does not have. The old state is kept until an operator removes it.
func RequestResync(h host.Host, dir, node string) error {
	if !canResync(h, dir, node) {
		return mail.Failf(mail.Denied, "data directory %s does not list node %s in a cluster with another voter, so there is no leader to copy from", dir, node)
	}
	return datadir.Resync{Reason: "an operator requested a resync", Diverged: true, Manual: true}.Request(h, dir)
}

// beginResync carries out a requested resync before the data directory is opened. It returns nil if
// none is in progress.
func beginResync(h host.Host, o Options) (*datadir.Resync, error) {
	r, err := datadir.LoadResync(h, o.Dir)
	if err != nil || r == nil {
		return nil, err
	}
	if r.OldDir == "" && (o.Listen == "" || !canResync(h, o.Dir, o.Node)) {
		o.Log.Warn("the requested resync is cancelled: this node has no other voter to copy from", "reason", r.Reason)
		return nil, datadir.CancelResync(h, o.Dir)
	}
	if r.OldDir == "" && !r.IsForked() {
		data, _ := host.ReadFile(h.FS, path.Join(o.Dir, datadir.AppliedName), appliedBytes)
		committed := decodeApplied(data).latest(logPosition{r.CommitIndex, r.CommitTerm})
		r.CommitIndex, r.CommitTerm = committed.Index, committed.Term
	}
	if err := r.Begin(h, o.Dir, o.Node, o.Keyring); err != nil {
		return nil, fmt.Errorf("begin the resync of data directory %s: %w", o.Dir, err)
	}
	o.Log.Warn("resync: this node fetches its state from the leader", "reason", r.Reason, "old_state", path.Join(o.Dir, r.OldDir))
	return r, nil
}

// restrictVotes restricts the votes of a node in a resync, before Raft starts.
func (n *logGuard) restrictVotes() error {
	current := n.resync.Load()
	if current == nil {
		return nil
	}
	r := *current
	if r.Unknown {
		if err := n.fetchVoteBounds(&r); err != nil {
			return err
		}
		if err := r.Save(n.host, n.opts.Dir); err != nil {
			return err
		}
		n.resync.Store(&r)
	}
	if voters := otherVoters(n.host, n.opts.Dir, n.opts.Node); len(voters) == 1 && r.CommitIndex > 0 {
		n.soleVoter.Store(&soleVoter{voters[0], logPosition{r.CommitIndex, r.CommitTerm}})
	}
	n.rollback.Store(&logRollback{expected: logPosition{max(r.LastIndex, 1), r.LastTerm}})
	return n.abstainThrough(r.Term)
}

// fetchVoteBounds replaces promises that could not be read with an upper bound. Every vote went to another
// member, and every acknowledged entry came from one, so the highest term and the longest log of all
// other members cover them.
func (n *logGuard) fetchVoteBounds(r *datadir.Resync) error {
	for deadline := time.Now().Add(voteBoundsTimeout); ; {
		n.refreshMembers()
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		summary := n.queryPeerLogs(ctx, true, n.PeerNames()...)
		cancel()
		missing := slices.DeleteFunc(n.PeerNames(), func(o string) bool { return slices.Contains(summary.authoritative, o) })
		if len(missing) == 0 && len(summary.authoritative) > 0 {
			r.RaisePromises(summary.term, summary.longest.Index, summary.longest.Term)
			r.RaisePromises(0, summary.required.Index, summary.required.Term)
			r.Unknown = false
			return nil
		}
		if err := n.askPeersAboutRemoval(n.ctx); err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return mail.Failf(mail.Unavailable, "this node's log was unreadable, so it can rejoin only after all other members have reported theirs; start %v, then this node again", missing)
		}
		if err := host.Sleep(n.ctx, resyncRetry); err != nil {
			return err
		}
	}
}

// resyncLoop ends a resync when the node has caught up, and then recovers the mail of diverged state.
func (n *Node) resyncLoop() {
	for n.resync.Load() != nil {
		if n.Leader() != "" && n.Barrier(n.ctx) == nil && !n.isMissingEntries() {
			err := n.finishResync()
			if err == nil {
				break
			}
			n.log.Error("the resync cannot be finished; retrying", "error", err)
		}
		if host.Sleep(n.ctx, resyncRetry) != nil {
			return
		}
	}
	n.recovery.run()
}

func (n *Node) finishResync() error {
	n.stateLock <- struct{}{}
	if view := n.view.Load(); view.fromPeerList { // its index may be that of the old log, which the new one need not reach soon
		p := *view.peers
		p.Applied = 0
		n.savedPeers.Store(&p)
		n.view.Store(viewFromPeers(&p))
		n.onMembersChanged(n.progress().applied)
	}
	<-n.stateLock
	if err := n.updateIdentity(func(id *datadir.Identity) { id.Ready = true }); err != nil {
		return err
	}
	if err := datadir.FinishResync(n.host, n.opts.Dir); err != nil {
		return err
	}
	n.log.Info("resync: this node has caught up with the leader")
	n.rollback.Store(nil)
	n.soleVoter.Store(nil)
	n.resync.Store(nil)
	return nil
}

// voteStore is Raft's stable store. It refuses a node's vote for itself until a resync has caught up:
// while the first node replays the beginning of the log, it is the only voter in its configuration,
// and would win an election without any RPC. The same applies to a new node that has a former name of the first node.
type voteStore struct {
	raftlog.StableStore
	node *logGuard
}

func (n *logGuard) stableStore() raft.StableStore {
	return voteStore{raftlog.StableStore{Log: n.logs}, n}
}

// Set implements raft.StableStore.
func (s voteStore) Set(key, value []byte) error {
	if string(key) == "LastVoteCand" && string(value) == s.node.opts.Node && s.node.resync.Load() != nil && s.node.isMissingEntries() {
		return errLogRolledBack
	}
	if string(key) == "LastVoteCand" && string(value) == s.node.opts.Node && s.node.logPrecedesAdmission() {
		return errors.New("this node has not received the log up to its own admission")
	}
	return s.StableStore.Set(key, value)
}

// logPrecedesAdmission reports whether this node has just joined and its log still ends before that point.
func (n *logGuard) logPrecedesAdmission() bool {
	view := n.view.Load()
	if !n.identity.Joined || n.identity.Ready || n.resync.Load() != nil || !view.fromPeerList {
		return false
	}
	end, err := n.lastLogPosition()
	return err == nil && end.Index < view.peers.Applied
}
