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

	"bsmtpd/cluster/pki"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/host"
)

// A node that has forgotten a part of its log would vote for one that lacks it too, and
// mail that was acknowledged would be gone. So it votes as if it had forgotten nothing,
// by the end of its log that the others tell (logs_seen.go), and does not stand for
// election itself until it has all of that again. No other node is kept from anything,
// and this one from nothing that its old log would have allowed.
//
// What it acknowledges counts: raft acknowledges an entry only with all before it.

// lapse is a part of the log that this node had and came back without.
type lapse struct {
	had, has standing // where the log ended, as others know, and where it did when that was found
	over     atomic.Bool
}

const (
	recallTime  = time.Second // a start waits so long for the others' answers, at most
	recallAgain = 5 * time.Second
)

// recall asks the others how far this node's log went, before raft begins. Who does not
// answer in time must not keep it from starting: maybe all have lost their power. He is
// asked again (recallLoop).
func (n *memory) recall() error {
	if n.link == nil {
		return nil
	}
	if err := n.keepPromises(); err != nil || len(n.Others()) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, cmp.Or(n.opts.recall, recallTime))
	defer cancel()
	got := n.inquire(ctx, true, n.Others()...)
	n.guardElections(got)
	has, err := n.stands()
	if err != nil || !has.before(got.had) {
		return err
	}
	n.forgot(got.had, has)
	return n.renounce(got.term)
}

// renounce lets raft take part in no term up to one: in each of them this node may have
// voted, and does not know for whom.
func (n *memory) renounce(term uint64) error {
	own, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
	if err != nil || term < own {
		return err
	}
	return errors.Join(n.logs.SetUint64([]byte("LastVoteTerm"), term), n.logs.Set([]byte("LastVoteCand"), []byte("(forgotten)")),
		n.logs.SetUint64([]byte(raftlog.CurrentTermKey), term))
}

// recallLoop keeps what the nodes know of each other's logs up to date, and finds out
// what could not be heard at the start.
func (n *memory) recallLoop() {
	n.awaitSlowMembers()
	asked := map[string]bool{}
	for pause := recallAgain; host.Sleep(n.ctx, pause) == nil; {
		ctx, cancel := context.WithTimeout(n.ctx, statusTime)
		got := n.inquire(ctx, false, n.Others()...)
		cancel()
		if has, err := n.stands(); err == nil && has.before(got.had) && n.lapse.Load() == nil {
			n.forgot(got.had, has)
		}
		pause = witnessEvery
		for _, o := range got.answered {
			asked[o] = true
		}
		for _, o := range n.Others() {
			if !asked[o] {
				pause = recallAgain
			}
		}
		if n.forgets() {
			pause = recallAgain
		}
		if b := n.book.Load(); !b.filed && !b.partial {
			n.witness.retain(func(node string) bool { _, ok := b.address(node); return ok })
		}
		if err := n.saveWitness(); err != nil {
			n.log.Warn("cannot save the other nodes' log positions; retrying", "file", witnessName, "error", err)
		}
	}
}

// inquiry sums up what other members know about the logs.
type inquiry struct {
	had      standing // where this node's log must end at least
	term     uint64   // the highest of the members
	longest  standing // the latest end of their logs
	answered []string
	certain  []string // answered, and know their own term and log
	late     []string // timed out
}

// inquire asks members what they know. With last, inquiry.had includes uncommitted entries.
func (n *memory) inquire(ctx context.Context, last bool, members ...string) (got inquiry) {
	id := n.keys.identity.Load()
	me, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil {
		return got // NewIdentity has asked the same
	}
	var mu sync.Mutex // guards the results
	var wg sync.WaitGroup
	for _, o := range members {
		wg.Go(func() {
			t, err := n.askWitness(ctx, o)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				if timedOut(err) {
					got.late = append(got.late, o)
				}
				return
			}
			n.witness.learn(t, n.keyOf)
			got.answered, got.term, got.longest = append(got.answered, o), max(got.term, t.Term), got.longest.latest(t.End)
			if !t.Unknown {
				got.certain = append(got.certain, o)
			}
			s := t.Nodes[n.opts.Node]
			if !bytes.Equal(s.Key, me.Key[:]) {
				return
			}
			owed := s.Kept
			if last {
				owed = s.owes(t.Term)
			}
			got.had = got.had.latest(owed)
		})
	}
	wg.Wait()
	return got
}

func timedOut(err error) bool {
	var timeout net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout()
}

// stands is where this node's log ends, or its newest snapshot.
func (n *memory) stands() (s standing, err error) {
	last, err := n.logs.LastIndex()
	if err == nil && last > 0 {
		var l raft.Log
		err = n.logs.WAL.GetLog(last, &l)
		s = standing{last, l.Term}
	}
	if err != nil {
		return s, err
	}
	metas, err := n.snaps.List()
	if err == nil && len(metas) > 0 && s.before(standing{metas[0].Index, metas[0].Term}) {
		s = standing{metas[0].Index, metas[0].Term}
	}
	return s, err
}

func (n *memory) forgot(had, has standing) {
	if l := n.lapse.Load(); l != nil && !l.had.before(had) {
		return
	}
	n.lapse.Store(&lapse{had: had, has: has})
	if n.resync.Load() != nil { // its log is empty on purpose
		return
	}
	n.metrics.forgotten.Set(float64(max(1, int64(had.Index)-int64(has.Index))))
	n.log.Error("this node restarted with old data and lacks Raft log entries that it had acknowledged; "+
		"until it has caught up, it does not stand for election and votes only for nodes that have them",
		"had_entry", had.Index, "has_entry", has.Index, "do", forgotAdvice)
}

const forgotAdvice = "never restore a cluster node from a disk snapshot or copy; " +
	"if that is not the cause, the disk loses synced writes and must be repaired. " +
	"Start all other nodes with their data directories: they may hold the only copy of those entries"

// forgets reports whether this node lacks a part of its log that it once had.
func (n *memory) forgets() bool {
	l := n.lapse.Load()
	if l == nil || l.over.Load() {
		return false
	}
	if has, err := n.stands(); err != nil || has.before(l.had) {
		return true
	}
	if !l.over.Swap(true) {
		n.log.Info("this node has recovered all Raft log entries that it had lost", "entry", l.had.Index)
	}
	return false
}

// Forgetful says that this node came back without a part of its log, and what to do;
// empty: it did not. now: it lacks that still.
func (n *memory) Forgetful() (what string, now bool) {
	l := n.lapse.Load()
	if l == nil {
		return "", false
	}
	now = n.forgets()
	if r := n.resync.Load(); r != nil {
		return "this node is copying its state from the leader: " + r.Reason, now
	}
	what = fmt.Sprintf("this node restarted with old data: its Raft log was rolled back from entry %d to %d", l.had.Index, l.has.Index)
	if !now {
		what += "; it has since recovered the missing entries from its peers"
	}
	return what + "; " + forgotAdvice, now
}

var errForgetful = errors.New("this node has lost part of its Raft log and does not stand for election")

// RequestVote implements raft.Transport.
func (c *raftPort) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return c.campaign(args.Term, &resp.Term, &resp.Granted, func() error { return c.Transport.RequestVote(id, target, args, resp) })
}

// RequestPreVote implements raft.WithPreVote.
func (c *raftPort) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return c.campaign(args.Term, &resp.Term, &resp.Granted, func() error { return c.Transport.RequestPreVote(id, target, args, resp) })
}

// campaign sends a vote or pre-vote request if this node may stand for election. It turns a granted
// vote into a refusal if the election guard does not allow the term.
func (c *raftPort) campaign(term uint64, responseTerm *uint64, granted *bool, send func() error) error {
	if c.node.forgets() {
		return errForgetful
	}
	err := send()
	if least, refused := c.node.guard.check(term); err == nil && *granted && refused {
		*responseTerm, *granted = least, false
	}
	if c.node.forgets() { // a slow member has answered meanwhile
		return errForgetful
	}
	return err
}

// meets looks at what another node wants of raft; true: it was answered here.
func (n *memory) meets(rpc raft.RPC) (answered bool) {
	if n.rejectDiverged(rpc) {
		return true
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.opts.Node), Addr: []byte(n.opts.Node)}
	switch args := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		n.heard(args)
		n.prunePeers(func(string) bool { return true }) // another node leads
	case *raft.RequestVoteRequest:
		if term, refused := n.guard.check(args.Term); refused || n.withholds(string(args.ID), standing{args.LastLogIndex, args.LastLogTerm}) {
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.RequestPreVoteRequest:
		if term, refused := n.guard.check(args.Term); refused || n.withholds(string(args.ID), standing{args.LastLogIndex, args.LastLogTerm}) {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	}
	return false
}

// withholds reports whether a candidate's log lacks what this node once had. What it has
// now raft compares.
func (n *memory) withholds(node string, candidate standing) bool {
	if sole := n.soleVoter.Load(); sole != nil && sole.node == node {
		return candidate.before(sole.committed)
	}
	l := n.lapse.Load()
	return l != nil && candidate.before(l.had)
}

// A member that does not answer at a node's start may be the only one that knows that the node's data
// is old. Until the node has caught up with a leader, it takes two precautions:
//
//   - While such a member accepts connections, the node neither votes nor stands for election, for at
//     most slowMemberTimeout.
//   - It allows only elections for a term of at least the Unix time of its start. If the history
//     forks, the new branch then has a higher term than any that the missing member has seen. So no
//     entry of one branch can be mistaken for an entry of the other, and the branch that the majority
//     has continued wins every later election.

const (
	slowMemberTimeout = 30 * time.Second
	slowMemberRetry   = 200 * time.Millisecond
)

// electionGuard holds those precautions.
type electionGuard struct {
	waiting atomic.Bool   // for a slow member
	minTerm atomic.Uint64 // 0 if any term is allowed
	late    []string      // members that timed out at the start
}

// lift ends the precautions.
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
	least := g.minTerm.Load()
	return max(term, least), term < least
}

// guardElections takes the precautions that the answers at the start call for.
func (n *memory) guardElections(got inquiry) {
	if len(got.answered) < len(n.Others()) {
		n.guard.minTerm.Store(uint64(max(0, n.opts.Wall().Unix())))
		n.guard.waiting.Store(len(got.late) > 0)
		n.guard.late = got.late
	}
}

// awaitSlowMembers repeats the inquiry of the start until no member is both reachable and silent.
func (n *memory) awaitSlowMembers() {
	defer n.guard.waiting.Store(false)
	began, logged := time.Now(), false
	for late := n.guard.late; n.guard.waiting.Load(); {
		ctx, cancel := context.WithTimeout(n.ctx, statusTime)
		got := n.inquire(ctx, true, n.reachable(ctx, late)...)
		cancel()
		if has, err := n.stands(); err == nil && has.before(got.had) {
			n.forgot(got.had, has)
		}
		switch late = got.late; {
		case len(late) == 0:
			return
		case time.Since(began) >= slowMemberTimeout:
			n.log.Warn("members accept connections but do not answer; this node now votes without them", "members", got.late, "waited", slowMemberTimeout)
			return
		case !logged && n.guard.waiting.Load():
			logged = true
			n.log.Warn("members accept connections but do not answer; this node waits for them before it votes", "members", got.late, "at_most", slowMemberTimeout)
		}
		if host.Sleep(n.ctx, slowMemberRetry) != nil {
			return
		}
	}
}

// reachable returns the members whose cluster port accepts a TCP connection. The kernel does
// that even for a process that is paused or overloaded.
func (n *memory) reachable(ctx context.Context, members []string) []string {
	ctx, cancel := context.WithTimeout(ctx, recallTime)
	defer cancel()
	others := slices.Clone(members)
	each(len(others), func(i int) error {
		address, _ := n.address(others[i])
		conn, err := n.host.Net.Dial(ctx, "tcp", netip.Addr{}, address)
		if err != nil {
			others[i] = ""
			return err
		}
		return conn.Close()
	})
	return slices.DeleteFunc(others, func(o string) bool { return o == "" })
}
