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

// form starts the first node, which makes the cluster, and lets the others join.
func (w *town) form() {
	w.t.Helper()
	first, others := w.nodes[0], w.nodes[1:]
	if len(others) > 0 {
		first.InitCluster()
	}
	first.Launch()
	harness.Until(w.t, "the first node takes mail", first.greets)
	for _, n := range others {
		n.JoinVia(first.Server)
		n.Launch()
	}
	w.settled("the start")
}

// ask gives a call to the node a limit of time.
func (s *node) ask(call func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return call(ctx)
}

// leader is the node that leads; nil: nobody knows.
func (w *town) leader() *node {
	for _, n := range w.nodes {
		if c, err := n.Cluster(); err == nil && c.Leader != "" {
			for _, l := range w.nodes {
				if l.Name() == c.Leader {
					return l
				}
			}
		}
	}
	return nil
}

// other is a node that no fault has befallen, so that it can be asked.
func (w *town) other() *node {
	return w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return !slices.Contains(w.hit, n) })]
}

// replace takes a node out of the cluster for good and brings in a new one of its
// name with an empty disk.
func (w *town) replace(v *node) {
	v.Kill()
	if err := os.RemoveAll(v.Data); err != nil {
		w.t.Error(err)
	}
	o := w.other()
	var last error
	harness.Until(w.t, fmt.Sprintf("%s removes %s", o.Name(), v.Name()), func() bool {
		last = o.ask(func(ctx context.Context) error {
			_, err := o.API.RemoveMember(ctx, v.Name(), "it is replaced")
			return err
		})
		if c, err := o.Cluster(); last != nil && err == nil {
			for _, m := range c.Members {
				if m.Node == v.Name() {
					return false
				}
			}
			return true // an earlier try has done it
		}
		return last == nil
	})
	v.JoinVia(o.Server)
}

// settled brings every node up that is down and waits until each takes mail and has
// its vote.
func (w *town) settled(after string) {
	w.t.Helper()
	for _, n := range w.nodes { // all, for one alone takes no mail
		n.Launch()
	}
	for _, n := range w.nodes {
		ends := 0
		harness.Until(w.t, fmt.Sprintf("%s takes mail after %s", n.Name(), after), func() bool {
			if !n.Alive() {
				if err := n.Process().Unexpected(); err != nil {
					if ends++; ends > 5 {
						w.t.Fatalf("%s does not start after %s: %v; its log ends with\n%s", n.Name(), after, err, n.Log().Tail(30))
					}
				}
				n.Launch()
			}
			return n.greets()
		})
	}
	if len(w.nodes) == 1 {
		return
	}
	for _, n := range w.nodes {
		var seen wire.Cluster
		harness.Until(w.t, fmt.Sprintf("%s sees all nodes with a vote after %s", n.Name(), after), func() bool {
			var err error
			seen, err = n.Cluster()
			if err != nil || len(seen.Members) != len(w.nodes) {
				return false
			}
			for _, m := range seen.Members {
				if !m.Reachable || m.Role != wire.RoleLeader && m.Role != wire.RoleVoter {
					return false
				}
			}
			return true
		})
	}
}
