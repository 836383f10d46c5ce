// Package leadership transfers Raft leadership at an operator's request. [Transfer] works on any [Node]: a follower
// forwards the request to the leader, where [Serve] handles it.
package leadership

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

const (
	// transferTimeout limits a leadership transfer. leaderPollInterval is the pause between checks for the new
	// leader.
	transferTimeout    = 15 * time.Second
	leaderPollInterval = 20 * time.Millisecond

	pathTransfer = "/v1/transfer" // RPC to the leader: POST with the target in the query parameter "to"
)

// Route is the pattern under which each node registers Serve for the other nodes.
const Route = "POST " + pathTransfer

// Node is the local cluster member.
type Node interface {
	Identity() datadir.Identity
	Leader() string
	Membership() membership.Reader
	Client() *http.Client                                        // for RPCs to other members
	TransferLeadership(ctx context.Context, target string) error // works only on the leader
}

// Transfer makes target the leader, or any other voter if target is empty. It returns the new leader.
func Transfer(ctx context.Context, n Node, target string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	oldLeader, err := checkTransfer(n, target)
	if err != nil || target == oldLeader {
		return oldLeader, err
	}
	if oldLeader == n.Identity().Node {
		err = transferLocal(ctx, n, target)
	} else {
		err = forwardTransfer(ctx, n, oldLeader, target)
	}
	if err != nil {
		return "", err
	}
	for {
		if leader := n.Leader(); leader != "" && leader != oldLeader {
			return leader, nil
		}
		if err := host.Sleep(ctx, leaderPollInterval); err != nil {
			return "", mail.Failf(mail.Unavailable, "%s stepped down, but no new leader has been elected yet; see \"bsmtpd cluster status\"", oldLeader)
		}
	}
}

// checkTransfer returns the current leader, or an error if a transfer to target is impossible.
func checkTransfer(n Node, target string) (leader string, err error) {
	leader = n.Leader()
	if leader == "" {
		return "", mail.Fail(mail.Unavailable, "the cluster has no leader; run \"bsmtpd cluster status\" to see which nodes are reachable")
	}
	if target == "" {
		if !HasOtherVoter(n, leader) {
			return "", mail.Failf(mail.Conflict, "cannot transfer leadership: node %s is the only voter", leader)
		}
		return leader, nil
	}
	m, ok, err := n.Membership().Member(target)
	switch {
	case err != nil:
		return "", err
	case target == leader:
	case !ok:
		return "", mail.Failf(mail.NotFound, "%s is not a cluster member; see \"bsmtpd cluster status\"", target)
	case m.Learner:
		return "", mail.Failf(mail.Conflict, "node %s is a non-voting learner and cannot become leader", target)
	}
	return leader, nil
}

// HasOtherVoter reports whether the cluster has a voter other than node.
func HasOtherVoter(n Node, node string) bool {
	members, _ := n.Membership().Members()
	for _, m := range members {
		if m.Node != node && !m.Learner {
			return true
		}
	}
	return false
}

func transferLocal(ctx context.Context, n Node, target string) error {
	if err := n.TransferLeadership(ctx, target); err != nil {
		return mail.Failf(mail.Unavailable, "%s remains the leader: %w", n.Identity().Node, err)
	}
	return nil
}

func forwardTransfer(ctx context.Context, n Node, leader, target string) error {
	if err := rpc.Call(ctx, n.Client(), http.MethodPost, leader, pathTransfer+"?to="+url.QueryEscape(target), nil, nil, 0); err != nil {
		return mail.Failf(mail.Unavailable, "request leadership transfer from node %w", err)
	}
	return nil
}

// Serve handles a transfer request that a follower has forwarded.
func Serve(n Node, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), transferTimeout)
	defer cancel()
	if err := transferLocal(ctx, n, r.URL.Query().Get("to")); err != nil {
		rpc.RespondError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
