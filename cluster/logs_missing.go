package cluster

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/host"
)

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
