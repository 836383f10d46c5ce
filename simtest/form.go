package simtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/membership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file is how nodes become a cluster: as a user does it, with the first node's
// port, a token of it, and the others that join with that.

// clusterPort is the port between nodes.
const clusterPort = ":2600"

// electionTime is long, for what nodes say to each other all the time is most of what a
// simulated day of several costs.
const electionTime = 10 * time.Second

// tokenLife is how long a token lets nodes in; some come late.
const tokenLife = 24 * time.Hour

// ClusterOf is StoryOf with several nodes.
func ClusterOf(t *testing.T, nodes int, seed uint64, configure func(*config.Config), tell func(w *World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, nodes)
		defer w.end()
		w.journal.excuse("raft: ") // tells of each line that is down
		if configure != nil {
			configure(w.Config)
		}
		w.Form()
		tell(w)
		w.checker.Check()
	})
}

// Form starts the nodes: the first makes a cluster, and lets the others in.
func (w *World) Form() {
	w.t.Helper()
	w.cluster.nodes[0].Start()
	for _, n := range w.cluster.nodes[1:] {
		n.Enter(w.cluster.nodes[0])
		n.Start()
	}
	w.SleepUntil(5*time.Minute, "all nodes have a vote", func() bool { return w.cluster.voters() == len(w.cluster.nodes) })
}

// voters is how many nodes have a vote, by what the leader says.
func (ns *nodeSet) voters() (k int) {
	leader := ns.leader()
	if leader == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	all, err := leader.life.node.Cluster().Status(ctx)
	if err != nil {
		return 0
	}
	for _, m := range all {
		if m.Role == cluster.RoleLeader || m.Role == cluster.RoleVoter {
			k++
		}
	}
	return k
}

// Enter lets the computer's node, which is new, join the cluster through a member.
func (n *Computer) Enter(door *Computer) {
	n.w.t.Helper()
	n.w.ok("join", n.TryEnter(door))
}

// TryEnter is Enter where the member may not be able to let it in.
func (n *Computer) TryEnter(door *Computer) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	token, err := door.token(ctx)
	if err != nil {
		return err
	}
	n.joins++
	n.note("joins through %s", door.name)
	l := &life{computer: n, number: -n.joins, machine: n.w.Net.Machine(n.addr), disk: n.disk}
	defer l.machine.Fail(false)
	c := n.config()
	_, err = bootstrap.Join(ctx, n.host(l), bootstrap.JoinOptions{Dir: dataDir, Node: c.Node.Name, Address: door.addr.String() + clusterPort, Token: token,
		Advertise: c.Node.Cluster.AdvertisedAddr(), Learner: n.learner, Version: "simulated", Wall: n.wall})
	return err
}

// token asks the node for a token.
func (n *Computer) token(ctx context.Context) (string, error) {
	for {
		t, err := n.life.node.Cluster().NewToken(ctx, 1, tokenLife, "a story")
		if err == nil {
			return t.Text(), nil
		}
		if mail.KindOf(err) != mail.Unavailable || host.Sleep(ctx, time.Second) != nil {
			return "", err
		}
	}
}

// Expel removes the computer's node from the cluster, by word of another, and takes the
// computer away: what comes back is a new one with an empty disk.
func (n *Computer) Expel(by *Computer) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	n.note("is removed from the cluster")
	if _, err := command.Propose(ctx, by.life.node.Cluster(), membership.RemoveMember{Node: n.name, Reason: "a story"}); err != nil {
		return err
	}
	n.out = true
	return nil
}

// Renew puts a new computer in the place of one whose node was removed. Its node may
// have the old one's name or another.
func (n *Computer) Renew(name string) {
	if n.life != nil {
		n.Crash()
	}
	n.disk = newDisk()
	n.disk.setFree(diskBytes / 2)
	n.name, n.fresh = name, true
}
