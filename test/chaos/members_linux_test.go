package chaos

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// peerPort is the port for traffic between nodes.
const peerPort = 2600

// formCluster initializes the cluster on the first node and joins the other nodes to it.
func (fx *fixture) formCluster() {
	fx.t.Helper()
	first, others := fx.nodes[0], fx.nodes[1:]
	if len(others) > 0 {
		first.InitCluster()
	}
	first.Launch()
	harness.Until(fx.t, "the first node takes mail", first.acceptsMail)
	for _, n := range others {
		n.JoinVia(first.Server)
		n.Launch()
	}
	fx.waitHealthy("the start")
}

// withTimeout runs an API call with a 15-second timeout.
func (s *node) withTimeout(call func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return call(ctx)
}

// leader returns the cluster's leader, or nil if no node reports one.
func (fx *fixture) leader() *node {
	for _, n := range fx.nodes {
		if c, err := n.Cluster(); err == nil && c.Leader != "" {
			for _, l := range fx.nodes {
				if l.Name() == c.Leader {
					return l
				}
			}
		}
	}
	return nil
}

// healthyNode returns a node without an active fault, which can serve API requests.
func (fx *fixture) healthyNode() *node {
	return fx.nodes[slices.IndexFunc(fx.nodes, func(n *node) bool { return !slices.Contains(fx.faulty, n) })]
}

// replaceNode kills target, deletes its data and removes it from the cluster. At its next launch, target joins as a
// new node with the same name.
func (fx *fixture) replaceNode(target *node) {
	target.Kill()
	if err := os.RemoveAll(target.Data); err != nil {
		fx.t.Error(err)
	}
	o := fx.healthyNode()
	var lastErr error
	harness.Until(fx.t, fmt.Sprintf("%s removes %s", o.Name(), target.Name()), func() bool {
		lastErr = o.withTimeout(func(ctx context.Context) error {
			_, err := o.API.RemoveMember(ctx, target.Name(), "it is replaced")
			return err
		})
		if c, err := o.Cluster(); lastErr != nil && err == nil {
			for _, m := range c.Members {
				if m.Node == target.Name() {
					return false
				}
			}
			return true // an earlier attempt removed the member
		}
		return lastErr == nil
	})
	target.JoinVia(o.Server)
}

// waitHealthy starts any nodes that are down, and waits until every node accepts mail and is a voter. after names
// the preceding event in failure messages.
func (fx *fixture) waitHealthy(after string) {
	fx.t.Helper()
	for _, n := range fx.nodes { // launch all first, because a node accepts no mail without a quorum
		n.Launch()
	}
	for _, n := range fx.nodes {
		exits := 0
		harness.Until(fx.t, fmt.Sprintf("%s takes mail after %s", n.Name(), after), func() bool {
			if !n.Alive() {
				if err := n.Process().UnexpectedExit(); err != nil {
					if exits++; exits > 5 {
						fx.t.Fatalf("%s does not start after %s: %v; its log ends with\n%s", n.Name(), after, err, n.Log().Tail(30))
					}
				}
				n.Launch()
			}
			return n.acceptsMail()
		})
	}
	if len(fx.nodes) == 1 {
		return
	}
	for _, n := range fx.nodes {
		var status wire.Cluster
		harness.Until(fx.t, fmt.Sprintf("%s sees all nodes with a vote after %s", n.Name(), after), func() bool {
			var err error
			status, err = n.Cluster()
			if err != nil || len(status.Members) != len(fx.nodes) {
				return false
			}
			for _, m := range status.Members {
				if !m.Reachable || m.Role != wire.RoleLeader && m.Role != wire.RoleVoter {
					return false
				}
			}
			return true
		})
	}
}
