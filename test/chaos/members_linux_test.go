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

// peerPort is where the nodes reach each other.
const peerPort = 2600

// formCluster starts the first node, which makes the cluster, and lets the others join.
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

// withTimeout gives a call to the node a limit of time.
func (s *node) withTimeout(call func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return call(ctx)
}

// leader is the node that leads; nil: nobody knows.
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

// healthyNode is a node that no fault has befallen, so that it can be asked.
func (fx *fixture) healthyNode() *node {
	return fx.nodes[slices.IndexFunc(fx.nodes, func(n *node) bool { return !slices.Contains(fx.faulty, n) })]
}

// replaceNode takes a node out of the cluster for good and brings in a new one of its
// name with an empty disk.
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
			return true // an earlier try has done it
		}
		return lastErr == nil
	})
	target.JoinVia(o.Server)
}

// waitHealthy brings every node up that is down and waits until each takes mail and has
// its vote.
func (fx *fixture) waitHealthy(after string) {
	fx.t.Helper()
	for _, n := range fx.nodes { // all, for one alone takes no mail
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
