package simtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"bsmtpd/api/client"
)

// This file has the random events that occur only in cluster simulations.

// weightedEvent is a random event and its relative frequency.
type weightedEvent struct {
	weight int
	run    func()
}

func (sim *simulation) clusterEvents() []weightedEvent {
	if len(sim.w.cluster.nodes) == 1 {
		return nil
	}
	return []weightedEvent{
		{6, sim.partitionMinority}, {4, sim.isolateLeader}, {5, sim.partitionOneWay}, {4, sim.pauseNode}, {5, sim.resetNodeConns}, {4, sim.slowNodeLinks}, {1, sim.crashAllNodes},
		{3, sim.transferLeadership}, {2, sim.replaceNode}, {2, sim.toggleLearner}, {4, sim.compactLog}, {2, sim.checkBackup},
		{4, sim.leaveNodeBehind}, {6, sim.degradeNode},
	}
}

// randomMinority returns a random nonempty set of fewer than half of the nodes.
func (sim *simulation) randomMinority() []*Node {
	n := 1 + sim.rng.IntN((len(sim.w.cluster.nodes)-1)/2)
	var out []*Node
	for _, i := range sim.rng.Perm(len(sim.w.cluster.nodes))[:n] {
		out = append(out, sim.w.cluster.nodes[i])
	}
	return out
}

// startPartition calls apply to create a partition, and heals it after a random time. It does nothing if a
// partition already exists.
func (sim *simulation) startPartition(fault string, apply func()) {
	if sim.w.cluster.onHeal != nil {
		return
	}
	sim.w.countFault("%s", fault)
	apply()
	sim.after(sim.randomDuration(time.Second, 15*time.Minute), sim.w.cluster.HealPartition)
}

func (sim *simulation) partitionMinority() {
	nodes := sim.randomMinority()
	sim.startPartition("nodes are cut off from the others", func() { sim.w.cluster.Partition(nodes...) })
}

func (sim *simulation) isolateLeader() {
	if leader := sim.w.cluster.leader(); leader != nil {
		sim.startPartition("the leader is cut off from the others", func() { sim.w.cluster.Partition(leader) })
	}
}

// partitionOneWay blocks one direction of the traffic, or of the connections, between one node and the others.
func (sim *simulation) partitionOneWay() {
	n := sim.randomNode()
	if leader := sim.w.cluster.leader(); leader != nil && sim.rng.IntN(2) == 0 {
		n = leader
	}
	switch sim.rng.IntN(3) {
	case 0:
		sim.startPartition("a node is deaf to the others", func() { sim.w.cluster.BlockInbound(n) })
	case 1:
		sim.startPartition("a node is not heard by the others", func() { sim.w.cluster.BlockOutbound(n) })
	default:
		sim.startPartition("a cluster port is firewalled", func() { sim.w.cluster.Firewall(n) })
	}
}

func (sim *simulation) pauseNode() {
	n := sim.randomNode()
	if n.endPause != nil {
		return
	}
	sim.w.countFault("a node is paused")
	n.Pause()
	sim.after(sim.randomDuration(time.Second, 20*time.Minute), n.Resume)
}

// resetNodeConns resets all connections between two random nodes.
func (sim *simulation) resetNodeConns() {
	order := sim.rng.Perm(len(sim.w.cluster.nodes))
	a, b := sim.w.cluster.nodes[order[0]], sim.w.cluster.nodes[order[1]]
	sim.w.countFault("connections between nodes are reset")
	sim.w.Logf("connections of %s and %s are reset", a.name, b.name)
	sim.w.Net.ResetBetween(a.addr, b.addr)
}

// slowNodeLinks temporarily slows the links between a random node and the others.
func (sim *simulation) slowNodeLinks() {
	n := sim.randomNode()
	l := nodeLink
	l.Latency = sim.randomDuration(5*time.Millisecond, 400*time.Millisecond)
	if sim.rng.IntN(2) == 0 {
		l.Rate = 20_000 + sim.rng.IntN(500_000)
	}
	sim.w.countFault("a node is far away")
	n.logEvent("is %s away, at %d bytes/s", l.Latency, l.Rate)
	n.setPeerLinks(l)
	sim.after(sim.randomDuration(time.Minute, 30*time.Minute), func() { n.setPeerLinks(nodeLink) })
}

// crashAllNodes makes every node crash within its next few disk operations.
func (sim *simulation) crashAllNodes() {
	sim.w.countFault("the power of all nodes fails")
	for _, n := range sim.w.cluster.nodes {
		if n.proc != nil && n.proc.disk.writeErr.Load() == nil {
			n.CrashAfter(1 + sim.rng.IntN(20))
		}
	}
}

// transferLeadership transfers leadership to a random node or to the most up-to-date one.
func (sim *simulation) transferLeadership() {
	leader, to := sim.w.cluster.leader(), sim.randomNode()
	if leader == nil || to.removed || leader == to {
		return
	}
	sim.w.countFault("the lead is given away")
	name := to.name
	if sim.rng.IntN(2) == 0 {
		name = ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := leader.proc.node.Cluster().TransferLeadership(ctx, name)
	sim.w.Logf("the lead is given to %q: %v", name, err)
}

// compactLog makes a random node compact its Raft log as far as possible, usually during delivery. A node that has
// missed the dropped entries then needs a snapshot.
func (sim *simulation) compactLog() {
	sim.sendRandomMail()
	sim.w.Sleep(sim.randomDuration(0, 2*time.Second))
	n := sim.randomNode()
	if leader := sim.w.cluster.leader(); leader != nil && sim.rng.IntN(2) == 0 {
		n = leader
	}
	if n.isDown() {
		return
	}
	err := n.callAPI(func(ctx context.Context, a *client.Client) error { return a.Snapshot(ctx) })
	sim.w.Logf("cluster snapshot at %s: %v", n.name, err)
	if sim.w.isPushing() {
		sim.w.countFault("the log is cut while mail is pushed")
		return
	}
	sim.w.countFault("the log is cut")
}

// leaveNodeBehind stops a follower while mail is stored and the other nodes truncate their logs. When it starts again,
// it must fetch the bodies that it lacks. Its slow links give other faults time to hit that transfer.
func (sim *simulation) leaveNodeBehind() {
	w, n := sim.w, sim.randomNode()
	for w.cluster.leader() == n {
		n = sim.randomNode()
	}
	if n.isDown() || n.removed {
		return
	}
	if sim.clearDiskFault(n); n.isDown() {
		return
	}
	w.countFault("a node falls behind the log")
	n.Stop()
	for range 3 {
		w.Send(w.NewMessage(50_000, "jansen@"+providerDomain))
	}
	if leader := w.cluster.leader(); leader != nil {
		w.Logf("entries are appended: %v", leader.appendPastTrailingEntries())
	}
	w.Sleep(time.Second)
	for _, other := range w.cluster.nodes {
		if !other.isDown() {
			err := other.callAPI(func(ctx context.Context, a *client.Client) error { return a.Snapshot(ctx) })
			w.Logf("cluster snapshot at %s: %v", other.name, err)
		}
	}
	// A request that was built before the truncation still carries the entries until its connection attempt times out.
	w.Sleep(30 * time.Second)
	l := nodeLink
	l.Rate = 5_000 + sim.rng.IntN(100_000)
	n.setPeerLinks(l)
	sim.after(sim.randomDuration(2*time.Minute, 10*time.Minute), func() { n.setPeerLinks(nodeLink) })
	sim.startLater(n, time.Minute)
}

// toggleLearner restarts a voter as a learner, or the learner as a voter. There is at most one learner, so that two
// of three nodes remain voters.
func (sim *simulation) toggleLearner() {
	n := sim.randomNode()
	for _, other := range sim.w.cluster.nodes {
		if other.learner {
			n = other
		}
	}
	if n.isDown() {
		return
	}
	if sim.clearDiskFault(n); n.isDown() {
		return
	}
	n.learner = !n.learner
	if n.learner {
		sim.w.countFault("a node gives its vote away")
	} else {
		sim.w.countFault("a node wants its vote back")
	}
	n.logEvent("is stopped; it is a learner then: %v", n.learner)
	n.Stop()
	sim.startLater(n, time.Minute)
}

// replaceNode removes a random node and later joins a new one in its place. It does nothing unless all other nodes
// are available.
func (sim *simulation) replaceNode() {
	n := sim.randomNode()
	if sim.w.cluster.onHeal != nil {
		return
	}
	var member *Node
	for _, other := range sim.w.cluster.nodes {
		if other.removed || other.endPause != nil || other != n && other.isDown() {
			return
		}
		if other != n {
			member = other
		}
	}
	if err := n.RemoveFromCluster(member); err != nil {
		sim.w.Logf("%s was not removed: %v", n.name, err)
		return
	}
	sim.w.countFault("a node is removed")
	name := n.name
	if sim.rng.IntN(2) == 0 {
		name = fmt.Sprintf("%s-%d", nodeName(n.number), n.joinAttempts+1)
	}
	sim.after(sim.randomDuration(0, 10*time.Minute), func() { sim.joinReplacement(n, name) })
}

// joinReplacement replaces the removed node n and joins it to the cluster, retrying every minute until a member
// admits it.
func (sim *simulation) joinReplacement(n *Node, name string) {
	if !n.unjoined {
		n.Replace(name)
	}
	err := errors.New("nobody is there")
	for _, member := range sim.w.cluster.shuffled() {
		if member != n && !member.removed && !member.isDown() {
			if err = n.TryJoin(member); err == nil {
				break
			}
		}
	}
	if err != nil {
		sim.w.Logf("%s could not join: %v", name, err)
		sim.after(time.Minute, func() { sim.joinReplacement(n, name) })
		return
	}
	sim.w.countFault("a node joins")
	n.removed, n.unjoined = false, false
	n.StartAsync()
}

// restartCrashedLater schedules the restart of a cluster node if it has crashed. The simulation continues
// meanwhile.
func (sim *simulation) restartCrashedLater(n *Node) {
	switch {
	case n.removed:
	case n.hasCrashed():
		n.reap()
		sim.startLater(n, 5*time.Minute)
	case n.proc != nil && n.isDown() && n.proc.disk.writeErr.Load() == nil:
		sim.w.Fatalf("%s has exited unexpectedly: %v", n.name, n.proc.err)
	}
}

func (sim *simulation) startLater(n *Node, maxDelay time.Duration) {
	sim.after(sim.randomDuration(0, maxDelay), func() {
		if n.proc == nil && !n.removed {
			n.StartAsync()
		}
	})
}

// healCluster ends all faults between the nodes, starts stopped nodes, and waits until all are ready.
func (sim *simulation) healCluster() {
	w := sim.w
	w.cluster.HealPartition()
	for _, n := range w.cluster.nodes {
		n.Resume()
		n.setPeerLinks(nodeLink)
		if n.proc == nil {
			n.StartAsync()
		}
	}
	w.SleepUntil(10*time.Minute, "all nodes are ready", func() bool {
		for _, n := range w.cluster.nodes {
			if n.isDown() || !n.isReady() {
				return false
			}
		}
		return true
	})
}
