package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/consensus/leadership"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// A voter loses its vote when it is removed or becomes a learner. Both changes go through dropVoter, which refuses
// them unless a majority of the remaining voters is working. No other change can cost the quorum: a new node has no
// vote, and is promoted only if it and a majority of the voters respond (reconcileRaftConfig).
//
// Two changes that are safe alone may be unsafe together. A node therefore announces its change in its status before
// it queries the members, so that at least one of two concurrent changes sees the other.

var (
	errBehind  = errors.New("it is still catching up")
	errLeaving = errors.New("it is shutting down")
)

// RemoveMember removes a node from the cluster. Unless force is set, it returns an error of kind Conflict if the
// remaining voters would have no quorum. If the node is the leader, leadership is transferred first, so that the
// remaining nodes commit the removal.
func (n *Node) RemoveMember(ctx context.Context, c membership.RemoveMember, force bool) (result membership.RemoveResult, err error) {
	err = n.Barrier(ctx)
	if err != nil && n.Leader() == "" {
		return result, mail.Failf(mail.Unavailable, `node %s was not removed, because that needs a quorum: %s. Start the missing nodes; `+
			`if they are permanently lost, see "bsmtpd cluster rescue --help"`, c.Node, n.describePeers(ctx))
	}
	if err != nil {
		return result, err
	}
	remove := func() (err error) {
		if n.Leader() == c.Node && leadership.HasOtherVoter(n, c.Node) {
			if _, err := leadership.Transfer(ctx, n, ""); err != nil {
				return fmt.Errorf("transfer leadership before removing the node: %w", err)
			}
		}
		result, err = command.Propose(ctx, n, c)
		return err
	}
	if force {
		err = remove()
		return result, err
	}
	err = n.dropVoter(ctx, c.Node, remove)
	refusal, refused := errors.AsType[quorumError](err)
	if !refused {
		return result, err
	}
	text := fmt.Sprintf("node %s was not removed: %v", c.Node, refusal)
	if refusal != errLastVoter {
		text += fmt.Sprintf(`. "bsmtpd cluster remove %s --force" removes it anyway, which can stop all mail until the cluster is rescued`, c.Node)
	}
	return result, mail.Fail(mail.Conflict, text)
}

// quorumError is the reason why a voter must keep its vote, with the operator's next step.
type quorumError string

// Error implements error.
func (e quorumError) Error() string { return string(e) }

// errLastVoter is the one refusal that cannot be overridden.
const errLastVoter quorumError = "it is the last voter; add another node or promote a learner first"

// dropVoter calls change, which takes the vote from node, unless that endangers the quorum. It then returns a
// quorumError.
func (n *membershipReconciler) dropVoter(ctx context.Context, node string, change func() error) error {
	if !n.droppingVoter.CompareAndSwap(false, true) {
		return concurrentChangeError(n.opts.Node)
	}
	defer n.droppingVoter.Store(false)
	before, err := n.awaitSettledVoters(ctx)
	if err != nil {
		return err
	}
	if err := n.checkQuorumWithout(ctx, node); err != nil {
		return err
	}
	// Another node may have completed a change just before it was queried.
	after, err := n.awaitSettledVoters(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(before, func(voter string) bool { return !slices.Contains(after, voter) }) {
		return quorumError(`another node has just lost its vote. Check "bsmtpd cluster status", and try again`)
	}
	return change()
}

func concurrentChangeError(node string) error {
	return quorumError(fmt.Sprintf(`another membership change is in progress on %s. Check "bsmtpd cluster status", and try again`, node))
}

// voters returns the voters in the Raft configuration.
func (n *leaderState) voters() (names []string) {
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			names = append(names, string(s.ID))
		}
	}
	return names
}

// awaitSettledVoters returns the voters once all earlier removals and demotions have reached the Raft configuration.
func (n *membershipReconciler) awaitSettledVoters(ctx context.Context) ([]string, error) {
	if err := n.Barrier(ctx); err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(configChangeTimeout); ; {
		view, voters := n.view.Load(), n.voters()
		pending := slices.IndexFunc(voters, view.losesVote)
		if pending < 0 {
			return voters, nil
		}
		if time.Now().After(deadline) {
			return nil, quorumError(fmt.Sprintf(`%s is still losing its vote. Check "bsmtpd cluster status", and try again`, voters[pending]))
		}
		if err := host.Sleep(ctx, configPoll); err != nil {
			return nil, err
		}
	}
}

// losesVote reports whether reconcileRaftConfig is going to remove or demote a voter.
func (v *memberView) losesVote(voter string) bool {
	if m, member := v.byName[voter]; member {
		return m.Learner
	}
	return !v.partial && len(v.members) > 0 // a standalone node has no member record
}

// checkQuorumWithout queries all members, and returns a quorumError unless a majority of the voters other than node
// is working. A voter that is catching up does not count, because it cannot acknowledge new mail, and in a resync it
// could vote for a leader that lacks accepted mail.
func (n *membershipReconciler) checkQuorumWithout(ctx context.Context, node string) error {
	voters := n.voters()
	if !slices.Contains(voters, node) || len(n.PeerNames()) == 0 {
		return nil
	}
	remaining := slices.DeleteFunc(voters, func(voter string) bool { return voter == node })
	if len(remaining) == 0 {
		return errLastVoter
	}
	peers := slices.Concat(n.PeerNames(), n.view.Load().damaged)
	statuses := make([]SelfStatus, len(peers))
	errs := concurrent.Map(len(peers), func(i int) (err error) {
		statuses[i], err = n.awaitUpToDate(ctx, peers[i])
		return err
	})
	faults := map[string]error{}
	for i, peer := range peers {
		switch {
		case statuses[i].DroppingVoter:
			return concurrentChangeError(peer)
		case !slices.Contains(remaining, peer):
		case errs[i] != nil:
			faults[peer] = errs[i]
		case statuses[i].Leaving:
			faults[peer] = errLeaving
		}
	}
	if working := len(remaining) - len(faults); 2*working > len(remaining) {
		return nil
	}
	return noQuorumError(len(remaining), faults)
}

// noQuorumError names the voters that do not count toward the quorum.
func noQuorumError(voters int, faults map[string]error) error {
	var reasons, down []string
	for _, node := range slices.Sorted(maps.Keys(faults)) {
		if errors.Is(faults[node], errBehind) {
			reasons = append(reasons, node+" is still catching up")
			continue
		}
		down = append(down, node)
		reasons = append(reasons, fmt.Sprintf("%s is down (%v)", node, rpc.Cause(faults[node])))
	}
	advice := `Wait until "bsmtpd cluster status" shows that all nodes are ready`
	if len(down) > 0 {
		advice = fmt.Sprintf(`Start %s, or if it is lost, first run "bsmtpd cluster remove %[1]s"`, down[0])
	}
	return quorumError(fmt.Sprintf("only %d of the %d remaining voters would be working, which is no majority: %s. %s",
		voters-len(faults), voters, strings.Join(reasons, ", "), advice))
}

// becomeLearner calls publish, which records this voter as a learner, if the other voters keep a quorum. Otherwise
// it returns false, and demotionWarning has the reason.
func (n *membershipReconciler) becomeLearner(ctx context.Context, publish func() error) (done bool, err error) {
	// This is retried every second. Check first without announcing a change, which would block the removal of the
	// node that is down.
	err = n.checkQuorumWithout(ctx, n.opts.Node)
	if err == nil {
		err = n.dropVoter(ctx, n.opts.Node, publish)
	}
	refusal, refused := errors.AsType[quorumError](err)
	if !refused {
		n.demotionRefusal.Store(nil)
		return true, err
	}
	if n.demotionRefusal.Swap(&refusal) == nil {
		n.log.Warn(n.demotionWarning())
	}
	return false, nil
}

// demotionWarning returns why this node is still a voter although it is configured as a learner, or "".
func (n *membershipReconciler) demotionWarning() string {
	refusal := n.demotionRefusal.Load()
	if refusal == nil || n.view.Load().byName[n.opts.Node].Learner {
		return ""
	}
	return fmt.Sprintf("this node remains a voter despite node.cluster.learner: %v", *refusal)
}
