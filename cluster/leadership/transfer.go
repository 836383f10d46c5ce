// Package leadership transfers Raft leadership at an operator's request. [Transfer] works on any member: a follower
// forwards the request to the leader, where [Serve] handles it.
package leadership

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/membership"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	// transferTime bounds a change of the lead, and leaderLook is how often it is looked
	// whether there is one.
	transferTime = 15 * time.Second
	leaderLook   = 20 * time.Millisecond

	pathTransfer = "/v1/transfer" // a call to the leader: POST with the node in "to"
	maxWords     = 4 << 10        // of an answer to it
)

// Route is the pattern under which each node registers Serve for the other nodes.
const Route = "POST " + pathTransfer

// Node is the local cluster member.
type Node interface {
	Identity() datadir.Identity
	Leader() string
	Roster() membership.Reader
	Client() *http.Client                          // for RPCs to other members
	Transfer(ctx context.Context, to string) error // works only on the leader
}

// Transfer makes the named member the leader, or any other voter if to is empty. It returns the new leader.
func Transfer(ctx context.Context, n Node, to string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTime)
	defer cancel()
	before, err := checkTransfer(n, to)
	if err != nil || to == before {
		return before, err
	}
	if before == n.Identity().Node {
		err = giveAway(ctx, n, to)
	} else {
		err = askToTransfer(ctx, n, before, to)
	}
	if err != nil {
		return "", err
	}
	for {
		if now := n.Leader(); now != "" && now != before {
			return now, nil
		}
		if err := host.Sleep(ctx, leaderLook); err != nil {
			return "", mail.Fail(mail.Unavailable, fmt.Sprintf("%s stepped down, but no new leader has been elected yet; see \"bsmtpd cluster status\"", before))
		}
	}
}

// checkTransfer says who leads, and refuses what cannot be.
func checkTransfer(n Node, to string) (leader string, err error) {
	leader = n.Leader()
	if leader == "" {
		return "", mail.Fail(mail.Unavailable, "the cluster has no leader; run \"bsmtpd cluster status\" to see which nodes are reachable")
	}
	if to == "" {
		if !HasOtherVoter(n, leader) {
			return "", mail.Fail(mail.Conflict, fmt.Sprintf("cannot transfer leadership: node %s is the only voter", leader))
		}
		return leader, nil
	}
	m, ok, err := n.Roster().Member(to)
	switch {
	case err != nil:
		return "", err
	case to == leader:
	case !ok:
		return "", mail.Fail(mail.NotFound, fmt.Sprintf("%s is not a cluster member; see \"bsmtpd cluster status\"", to))
	case m.Learner:
		return "", mail.Fail(mail.Conflict, fmt.Sprintf("node %s is a non-voting learner and cannot become leader", to))
	}
	return leader, nil
}

// HasOtherVoter reports whether another than node can lead.
func HasOtherVoter(n Node, node string) bool {
	members, _ := n.Roster().Members()
	for _, m := range members {
		if m.Node != node && !m.Learner {
			return true
		}
	}
	return false
}

func giveAway(ctx context.Context, n Node, to string) error {
	if err := n.Transfer(ctx, to); err != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("%s remains the leader: %w", n.Identity().Node, err)}
	}
	return nil
}

func askToTransfer(ctx context.Context, n Node, leader, to string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+leader+pathTransfer+"?to="+url.QueryEscape(to), nil)
	if err != nil {
		return err
	}
	resp, err := n.Client().Do(req)
	if err != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("request leadership transfer from node %s: %w", leader, err)}
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxWords))
	if resp.StatusCode != http.StatusNoContent {
		return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s: %s", leader, strings.TrimSpace(string(text))))
	}
	return nil
}

// Serve handles a transfer request that a follower has forwarded.
func Serve(n Node, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), transferTime)
	defer cancel()
	if err := giveAway(ctx, n, r.URL.Query().Get("to")); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
