package simtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file forms clusters as an operator would: the other nodes join through the first node's cluster port, with a
// token that it issues.

// clusterPort is the port for traffic between nodes.
const clusterPort = ":2600"

// electionTimeout is long because the periodic traffic between nodes is the main cost of simulating a cluster.
const electionTimeout = 10 * time.Second

// joinTokenTTL is the lifetime of a join token. It is long because some nodes join late.
const joinTokenTTL = 24 * time.Hour

// statusPollInterval is the time between requests for the cluster's status, each of which calls every node.
const statusPollInterval = 250 * time.Millisecond

// RunCluster is like RunWith, but runs a cluster with the given number of nodes.
func RunCluster(t *testing.T, nodes int, seed uint64, configure func(*config.Config), scenario func(w *World)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, nodes)
		defer w.close()
		w.journal.allowError("raft: ") // Raft logs an error for every link that is down
		if configure != nil {
			configure(w.Config)
		}
		w.FormCluster()
		scenario(w)
		w.checker.Check()
	})
}

// FormCluster starts the first node, joins the others to it, and waits until all are voters.
func (w *World) FormCluster() {
	w.t.Helper()
	w.cluster.nodes[0].Start()
	for _, n := range w.cluster.nodes[1:] {
		n.Join(w.cluster.nodes[0])
		n.Start()
	}
	w.pollUntil(statusPollInterval, 5*time.Minute, "all nodes have a vote", func() bool { return w.cluster.countVoters() == len(w.cluster.nodes) })
}

// countVoters returns the number of voters according to the leader, or 0 if there is no leader.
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

// Join joins the new node n to the cluster through member. An error fails the test.
func (n *Node) Join(member *Node) {
	n.w.t.Helper()
	n.w.must("join", n.TryJoin(member))
}

// TryJoin is like Join, but returns the error.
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

// newJoinToken creates a join token on the node, retrying while the cluster is unavailable.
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

// RemoveFromCluster removes n from the cluster by a command proposed on member. The node can rejoin only after
// Replace has given it an empty disk.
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

// Replace turns a removed node into a new machine with an empty disk. The name may be the old one or a new one.
func (n *Node) Replace(name string) {
	if n.proc != nil {
		n.Crash()
	}
	n.disk = newDisk()
	n.disk.setFree(diskBytes / 2)
	n.name, n.unjoined = name, true
}
