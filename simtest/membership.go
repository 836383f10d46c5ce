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

// electionTimeout is long, for what nodes say to each other all the time is most of what a
// simulated day of several costs.
const electionTimeout = 10 * time.Second

// joinTokenTTL is how long a token lets nodes in; some come late.
const joinTokenTTL = 24 * time.Hour

// RunCluster is RunWith with several nodes.
func RunCluster(t *testing.T, nodes int, seed uint64, configure func(*config.Config), scenario func(w *World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, nodes)
		defer w.close()
		w.journal.allowError("raft: ") // tells of each line that is down
		if configure != nil {
			configure(w.Config)
		}
		w.FormCluster()
		scenario(w)
		w.checker.Check()
	})
}

// FormCluster starts the nodes: the first makes a cluster, and lets the others in.
func (w *World) FormCluster() {
	w.t.Helper()
	w.cluster.nodes[0].Start()
	for _, n := range w.cluster.nodes[1:] {
		n.Join(w.cluster.nodes[0])
		n.Start()
	}
	w.SleepUntil(5*time.Minute, "all nodes have a vote", func() bool { return w.cluster.countVoters() == len(w.cluster.nodes) })
}

// countVoters is how many nodes have a vote, by what the leader says.
func (ns *nodeSet) countVoters() (k int) {
	leader := ns.leader()
	if leader == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	members, err := leader.proc.node.Cluster().Status(ctx)
	if err != nil {
		return 0
	}
	for _, m := range members {
		if m.Role == cluster.RoleLeader || m.Role == cluster.RoleVoter {
			k++
		}
	}
	return k
}

// Join lets the computer's node, which is new, join the cluster through a member.
func (n *Node) Join(member *Node) {
	n.w.t.Helper()
	n.w.must("join", n.TryJoin(member))
}

// TryJoin is Enter where the member may not be able to let it in.
func (n *Node) TryJoin(member *Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	token, err := member.newJoinToken(ctx)
	if err != nil {
		return err
	}
	n.joinAttempts++
	n.logEvent("joins through %s", member.name)
	proc := &process{owner: n, generation: -n.joinAttempts, machine: n.w.Net.AddMachine(n.addr), disk: n.disk}
	defer proc.machine.Fail(false)
	c := n.config()
	_, err = bootstrap.Join(ctx, n.host(proc), bootstrap.JoinOptions{Dir: dataDir, Node: c.Node.Name, Address: member.addr.String() + clusterPort, Token: token,
		Advertise: c.Node.Cluster.AdvertisedAddr(), Learner: n.learner, Version: "simulated", Wall: n.wallClock})
	return err
}

// newJoinToken asks the node for a token.
func (n *Node) newJoinToken(ctx context.Context) (string, error) {
	for {
		t, err := n.proc.node.Cluster().NewToken(ctx, 1, joinTokenTTL, "a story")
		if err == nil {
			return t.Text(), nil
		}
		if mail.KindOf(err) != mail.Unavailable || host.Sleep(ctx, time.Second) != nil {
			return "", err
		}
	}
}

// RemoveFromCluster removes the computer's node from the cluster, by word of another, and takes the
// computer away: what comes back is a new one with an empty disk.
func (n *Node) RemoveFromCluster(member *Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	n.logEvent("is removed from the cluster")
	if _, err := command.Propose(ctx, member.proc.node.Cluster(), membership.RemoveMember{Node: n.name, Reason: "a story"}); err != nil {
		return err
	}
	n.removed = true
	return nil
}

// Replace puts a new computer in the place of one whose node was removed. Its node may
// have the old one's name or another.
func (n *Node) Replace(name string) {
	if n.proc != nil {
		n.Crash()
	}
	n.disk = newDisk()
	n.disk.setFree(diskBytes / 2)
	n.name, n.unjoined = name, true
}
