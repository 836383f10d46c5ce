package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
)

// A node that has lost part of its log could vote for a candidate that lacks the same entries, and acknowledged
// mail would be lost. The node therefore votes as if its log still reached the position that its peers report
// (peer_logs.go), and does not stand for election until it has recovered those entries. Other nodes are not
// restricted, and this node grants every vote that its old log would have allowed.
//
// Its acknowledgments remain valid, because a follower acknowledges an entry only if it has all earlier ones.

// logRollback describes log entries that this node once had and has lost.
type logRollback struct {
	expected, actual logPosition // end of the log according to the peers, and on disk at detection
	recovered        atomic.Bool
}

const (
	rollbackCheckTimeout = time.Second // how long startup waits for the peers' reports
	rollbackCheckRetry   = 5 * time.Second
)

// checkRollback asks the peers how far this node's log reached, before Raft starts. An unresponsive peer must not
// prevent the start, because all nodes may have lost power. rollbackCheckLoop queries it again later.
func (n *logGuard) checkRollback() error {
	if n.link == nil {
		return nil
	}
	if err := n.restrictVotes(); err != nil || len(n.PeerNames()) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, cmp.Or(n.opts.rollbackTimeout, rollbackCheckTimeout))
	defer cancel()
	summary := n.queryPeerLogs(ctx, true, n.PeerNames()...)
	n.guardElections(summary)
	actual, err := n.lastLogPosition()
	if err != nil || !actual.before(summary.required) {
		return err
	}
	n.recordRollback(summary.required, actual)
	return n.abstainThrough(summary.term)
}

// abstainThrough prevents Raft from voting in any term up to and including term. This node may have voted in those
// terms and lost the record of it.
func (n *logGuard) abstainThrough(term uint64) error {
	current, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
	if err != nil || term < current {
		return err
	}
	if err := n.logs.SetUint64([]byte("LastVoteTerm"), term); err != nil {
		return err
	}
	if err := n.logs.Set([]byte("LastVoteCand"), []byte("(forgotten)")); err != nil {
		return err
	}
	return n.logs.SetUint64([]byte(raftlog.CurrentTermKey), term)
}

// rollbackCheckLoop periodically exchanges and saves the members' log positions. It also detects a rollback that no
// peer reported at startup.
func (n *logGuard) rollbackCheckLoop() {
	n.awaitSlowMembers()
	responded := map[string]bool{}
	for pause := rollbackCheckRetry; host.Sleep(n.ctx, pause) == nil; {
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		summary := n.queryPeerLogs(ctx, false, n.PeerNames()...)
		cancel()
		if actual, err := n.lastLogPosition(); err == nil && actual.before(summary.required) && n.rollback.Load() == nil {
			n.recordRollback(summary.required, actual)
		}
		pause = peerLogSyncInterval
		for _, peer := range summary.responded {
			responded[peer] = true
		}
		for _, peer := range n.PeerNames() {
			if !responded[peer] {
				pause = rollbackCheckRetry
			}
		}
		if n.isMissingEntries() {
			pause = rollbackCheckRetry
		}
		if view := n.view.Load(); !view.fromPeerList && !view.partial {
			n.peerLogs.retain(func(node string) bool { _, ok := view.address(node); return ok })
		}
		if err := n.savePeerLogs(); err != nil {
			n.log.Warn("cannot save the other nodes' log positions; retrying", "file", peerLogsFile, "error", err)
		}
	}
}

// peerLogSummary combines the peerLogReport of each peer.
type peerLogSummary struct {
	required      logPosition // position that this node's log must reach
	term          uint64      // highest term of the peers
	longest       logPosition // the latest end of their logs
	responded     []string
	authoritative []string // peers that responded and have not lost their own term and log
	slowPeers     []string // timed out
}

// queryPeerLogs fetches and merges the reports of the given members. If uncommitted is true, summary.required
// includes uncommitted entries.
func (n *logGuard) queryPeerLogs(ctx context.Context, uncommitted bool, members ...string) (summary peerLogSummary) {
	id := n.certs.identity.Load()
	self, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil {
		return summary // cannot happen: pki.NewIdentity has verified the chain
	}
	var mu sync.Mutex // guards the results
	var wg sync.WaitGroup
	for _, peer := range members {
		wg.Go(func() {
			report, err := n.fetchPeerLogs(ctx, peer)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				if isTimeout(err) {
					summary.slowPeers = append(summary.slowPeers, peer)
				}
				return
			}
			n.peerLogs.merge(report, n.memberKey)
			summary.responded, summary.term, summary.longest = append(summary.responded, peer), max(summary.term, report.Term), summary.longest.latest(report.End)
			if !report.Unknown {
				summary.authoritative = append(summary.authoritative, peer)
			}
			s := report.Nodes[n.opts.Node]
			if !bytes.Equal(s.Key, self.Key[:]) {
				return
			}
			required := s.Committed
			if uncommitted {
				required = s.requiredEnd(report.Term)
			}
			summary.required = summary.required.latest(required)
		})
	}
	wg.Wait()
	return summary
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}

// lastLogPosition returns the end of this node's log or the position of its newest snapshot, whichever is later.
func (n *logGuard) lastLogPosition() (pos logPosition, err error) {
	last, err := n.logs.LastIndex()
	if err == nil && last > 0 {
		var l raft.Log
		err = n.logs.WAL.GetLog(last, &l)
		pos = logPosition{last, l.Term}
	}
	if err != nil {
		return pos, err
	}
	metas, err := n.snaps.List()
	if err == nil && len(metas) > 0 && pos.before(logPosition{metas[0].Index, metas[0].Term}) {
		pos = logPosition{metas[0].Index, metas[0].Term}
	}
	return pos, err
}

func (n *logGuard) recordRollback(expected, actual logPosition) {
	if rb := n.rollback.Load(); rb != nil && !rb.expected.before(expected) {
		return
	}
	n.rollback.Store(&logRollback{expected: expected, actual: actual})
	if n.resync.Load() != nil { // its log is empty on purpose
		return
	}
	n.metrics.rolledBackEntries.Set(float64(max(1, int64(expected.Index)-int64(actual.Index))))
	n.log.Error("this node restarted with old data and lacks Raft log entries that it had acknowledged; "+
		"until it has caught up, it does not stand for election and votes only for nodes that have them",
		"had_entry", expected.Index, "has_entry", actual.Index, "do", rollbackAdvice)
}

const rollbackAdvice = "never restore a cluster node from a disk snapshot or copy; " +
	"if that is not the cause, the disk loses synced writes and must be repaired. " +
	"Start all other nodes with their data directories: they may hold the only copy of those entries"

// isMissingEntries reports whether this node lacks a part of its log that it once had.
func (n *logGuard) isMissingEntries() bool {
	rb := n.rollback.Load()
	if rb == nil || rb.recovered.Load() {
		return false
	}
	if actual, err := n.lastLogPosition(); err != nil || actual.before(rb.expected) {
		return true
	}
	if !rb.recovered.Swap(true) {
		n.log.Info("this node has recovered all Raft log entries that it had lost", "entry", rb.expected.Index)
	}
	return false
}

// RollbackWarning returns the status warning about a rolled-back log or a resync, or "" if there is neither.
// ongoing is true while entries are still missing.
func (n *logGuard) RollbackWarning() (warning string, ongoing bool) {
	rb := n.rollback.Load()
	if rb == nil {
		return "", false
	}
	ongoing = n.isMissingEntries()
	if r := n.resync.Load(); r != nil {
		return "this node is copying its state from the leader: " + r.Reason, ongoing
	}
	warning = fmt.Sprintf("this node restarted with old data: its Raft log was rolled back from entry %d to %d", rb.expected.Index, rb.actual.Index)
	if !ongoing {
		warning += "; it has since recovered the missing entries from its peers"
	}
	return warning + "; " + rollbackAdvice, ongoing
}

var errLogRolledBack = errors.New("this node has lost part of its Raft log and does not stand for election")

// RequestVote implements raft.Transport.
func (t *guardedTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.campaign(args.Term, &resp.Term, &resp.Granted, func() error { return t.Transport.RequestVote(id, target, args, resp) })
}

var errDegraded = errors.New("this node is degraded and does not stand for election")

// RequestPreVote implements raft.WithPreVote. A leadership transfer has no pre-vote, so an operator can still make a
// degraded node the leader.
func (t *guardedTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.node.health.Verdict().Abstain {
		return errDegraded
	}
	return t.campaign(args.Term, &resp.Term, &resp.Granted, func() error { return t.Transport.RequestPreVote(id, target, args, resp) })
}

// campaign sends a vote or pre-vote request if this node may stand for election. It turns a granted
// vote into a refusal if the election guard does not allow the term.
func (t *guardedTransport) campaign(term uint64, responseTerm *uint64, granted *bool, send func() error) error {
	if t.node.isMissingEntries() {
		return errLogRolledBack
	}
	err := send()
	if minTerm, refused := t.node.elections.check(term); err == nil && *granted && refused {
		*responseTerm, *granted = minTerm, false
	}
	if t.node.isMissingEntries() { // a slow member has answered meanwhile
		return errLogRolledBack
	}
	return err
}

// interceptRPC inspects an incoming RPC before Raft does, and reports whether it has responded to it.
func (n *logGuard) interceptRPC(rpc raft.RPC) (handled bool) {
	if n.rejectDiverged(rpc) {
		return true
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.opts.Node), Addr: []byte(n.opts.Node)}
	switch args := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		n.recordLeaderLog(args)
		n.pruneDivergedPeers(func(string) bool { return true }) // another node is the leader
	case *raft.RequestVoteRequest:
		if term, refused := n.elections.check(args.Term); refused || n.withholdsVote(string(args.ID), logPosition{args.LastLogIndex, args.LastLogTerm}) {
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.RequestPreVoteRequest:
		if term, refused := n.elections.check(args.Term); refused || n.withholdsVote(string(args.ID), logPosition{args.LastLogIndex, args.LastLogTerm}) {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	}
	return false
}

// withholdsVote reports whether a candidate's log lacks entries that this node once had. Raft itself compares the
// candidate with the current log.
func (n *logGuard) withholdsVote(node string, candidate logPosition) bool {
	if sole := n.soleVoter.Load(); sole != nil && sole.node == node {
		return candidate.before(sole.committed)
	}
	rb := n.rollback.Load()
	return rb != nil && candidate.before(rb.expected)
}

// A member that does not respond at a node's start may hold the only evidence that the node's data is old. Until
// the node has caught up with a leader, it takes two precautions:
//
//   - While such a member accepts connections, the node neither votes nor stands for election, for at most
//     slowMemberTimeout.
//   - It allows only elections for a term of at least the Unix time of its start. If the history forks, the new
//     branch then has a higher term than any that the missing member has seen. So no entry of one branch can be
//     mistaken for an entry of the other, and the branch that the majority has continued wins every later election.

const (
	slowMemberTimeout = 30 * time.Second
	slowMemberRetry   = 200 * time.Millisecond
)

// electionGuard restricts elections after a start at which some members did not respond.
type electionGuard struct {
	waiting   atomic.Bool   // waiting for a slow member
	minTerm   atomic.Uint64 // 0 if any term is allowed
	slowPeers []string      // members that timed out at the start

	// followerTerm is the highest term in which a follower has rejected this node as an outdated leader. Raft does not
	// adopt that term, and asks only voters in the next election, so a non-voter would depose one leader after another.
	// Elections for lower terms are therefore refused, also after lift.
	followerTerm atomic.Uint64
}

// recordFollowerTerm raises followerTerm.
func (g *electionGuard) recordFollowerTerm(term uint64) {
	for old := g.followerTerm.Load(); old < term && !g.followerTerm.CompareAndSwap(old, term); {
		old = g.followerTerm.Load()
	}
}

// lift removes the restrictions.
func (g *electionGuard) lift() {
	g.waiting.Store(false)
	g.minTerm.Store(0)
}

// check decides on a vote or pre-vote for a term. If it is refused, the returned term goes into the
// response; Raft makes the candidate adopt a higher one.
func (g *electionGuard) check(term uint64) (responseTerm uint64, refused bool) {
	if g.waiting.Load() {
		return term, true
	}
	minTerm := max(g.minTerm.Load(), g.followerTerm.Load())
	return max(term, minTerm), term < minTerm
}

// guardElections enables the election guard if a peer did not respond at startup.
func (n *logGuard) guardElections(summary peerLogSummary) {
	if len(summary.responded) < len(n.PeerNames()) {
		n.elections.minTerm.Store(uint64(max(0, n.opts.Wall().Unix())))
		n.elections.waiting.Store(len(summary.slowPeers) > 0)
		n.elections.slowPeers = summary.slowPeers
	}
}

// awaitSlowMembers repeats the startup query until no member accepts connections without responding, or
// slowMemberTimeout has passed.
func (n *logGuard) awaitSlowMembers() {
	defer n.elections.waiting.Store(false)
	start, logged := time.Now(), false
	for slow := n.elections.slowPeers; n.elections.waiting.Load(); {
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		summary := n.queryPeerLogs(ctx, true, n.reachablePeers(ctx, slow)...)
		cancel()
		if actual, err := n.lastLogPosition(); err == nil && actual.before(summary.required) {
			n.recordRollback(summary.required, actual)
		}
		switch slow = summary.slowPeers; {
		case len(slow) == 0:
			return
		case time.Since(start) >= slowMemberTimeout:
			n.log.Warn("members accept connections but do not answer; this node now votes without them", "members", summary.slowPeers, "waited", slowMemberTimeout)
			return
		case !logged && n.elections.waiting.Load():
			logged = true
			n.log.Warn("members accept connections but do not answer; this node waits for them before it votes", "members", summary.slowPeers, "at_most", slowMemberTimeout)
		}
		if host.Sleep(n.ctx, slowMemberRetry) != nil {
			return
		}
	}
}

// reachablePeers returns the members whose cluster port accepts a TCP connection. The kernel does
// that even for a process that is paused or overloaded.
func (n *logGuard) reachablePeers(ctx context.Context, members []string) []string {
	ctx, cancel := context.WithTimeout(ctx, rollbackCheckTimeout)
	defer cancel()
	peers := slices.Clone(members)
	concurrent.Map(len(peers), func(i int) error {
		address, _ := n.address(peers[i])
		conn, err := n.host.Net.Dial(ctx, "tcp", netip.Addr{}, address)
		if err != nil {
			peers[i] = ""
			return err
		}
		return conn.Close()
	})
	return slices.DeleteFunc(peers, func(peer string) bool { return peer == "" })
}
