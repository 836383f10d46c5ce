package simtest

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/simtest/simnet"
)

// This file simulates network faults between the nodes.

// nodeLink is the default link between two nodes. See simnet.Link.Window for the window size.
var nodeLink = simnet.Link{Latency: 500 * time.Microsecond, Window: 4 << 20}

// setPeerLinks sets the links between n and all other nodes.
func (n *Node) setPeerLinks(l simnet.Link) {
	for _, other := range n.w.cluster.nodes {
		if other != n {
			n.w.Net.SetLinkBetween(n.addr, other.addr, l)
		}
	}
}

// hasSlowLink reports whether a link to another node is slow. A connection stays slow after setPeerLinks has restored
// its link.
func (n *Node) hasSlowLink() bool {
	isSlow := func(other *Node) bool { return other != n && !n.w.Net.UsesOnly(n.addr, other.addr, nodeLink) }
	return slices.ContainsFunc(n.w.cluster.nodes, isSlow)
}

// losePackets makes the links between n and the other nodes lose a share of their packets.
func (n *Node) losePackets(share float64) (repair func()) {
	set := func(share float64) {
		for _, other := range n.w.cluster.nodes {
			if other != n {
				n.w.Net.SetLoss(n.addr, other.addr, simnet.Loss{Share: share, Seed: n.w.Seed})
			}
		}
	}
	set(share)
	endDisruption := n.w.cluster.beginDisruption(nil) // a commit can time out on any node
	return func() {
		set(0)
		endDisruption()
	}
}

// Partition cuts the given nodes off from the other nodes. Both sides can still reach all other hosts. It replaces
// the previous partition.
func (ns *nodeSet) Partition(nodes ...*Node) {
	ns.partition("cut off from the other nodes", nodes, true, true)
}

// BlockInbound drops the traffic from the other nodes to the given nodes.
func (ns *nodeSet) BlockInbound(nodes ...*Node) {
	ns.partition("deaf to the other nodes", nodes, false, true)
}

// BlockOutbound drops the traffic from the given nodes to the other nodes.
func (ns *nodeSet) BlockOutbound(nodes ...*Node) {
	ns.partition("not heard by the other nodes", nodes, true, false)
}

// Firewall drops the traffic to a node's cluster port. Unlike with BlockInbound, the node's own connections still work.
// It replaces the previous partition.
func (ns *nodeSet) Firewall(n *Node) {
	ns.partition("the cluster port is firewalled", []*Node{n}, false, false)
	port := netip.MustParseAddrPort(n.addr.String() + clusterPort)
	ns.net.SetFirewalled(port, true)
	ns.onHeal = append(ns.onHeal, func() { ns.net.SetFirewalled(port, false) })
	// No follower can commit until n has handed over. If it cannot, they start no further deliveries.
	ns.disruptions = append(ns.disruptions, &disruption{from: time.Now(), to: time.Now().Add(handoverTime)})
}

func (ns *nodeSet) partition(description string, nodes []*Node, blockOut, blockIn bool) {
	ns.HealPartition()
	isolated := map[*Node]bool{}
	var names []string
	for _, n := range nodes {
		isolated[n] = true
		names = append(names, n.name)
	}
	ns.Logf("%s: %s", description, strings.Join(names, ", "))
	var blocked []simnet.Direction
	for n := range isolated {
		for _, other := range ns.nodes {
			if isolated[other] {
				continue
			}
			if blockOut {
				blocked = append(blocked, simnet.Direction{From: n.addr, To: other.addr})
			}
			if blockIn {
				blocked = append(blocked, simnet.Direction{From: other.addr, To: n.addr})
			}
		}
	}
	ns.net.Partition(blocked...)
	// The minority side cannot commit while the partition lasts. If there is a learner, both sides may lack a
	// quorum.
	hasLearner := slices.ContainsFunc(ns.nodes, func(n *Node) bool { return n.learner })
	for _, n := range ns.nodes {
		if hasLearner || isolated[n] == (2*len(isolated) < len(ns.nodes)) {
			ns.onHeal = append(ns.onHeal, ns.beginDisruption(n))
		}
	}
	ns.markDisruption()
}

// HealPartition ends the current partition, if any.
func (ns *nodeSet) HealPartition() {
	if ns.onHeal == nil {
		return
	}
	ns.Logf("all nodes reach each other")
	ns.net.Partition()
	for _, end := range ns.onHeal {
		end()
	}
	ns.onHeal = nil
	ns.markDisruption()
}

// Pause drops all traffic to and from the node, as if its process were stopped. Unlike with SIGSTOP, its timers
// keep running, because a synctest bubble cannot suspend individual goroutines.
func (n *Node) Pause() {
	n.logEvent("is paused")
	n.w.Net.SetBlackhole(n.addr, true)
	n.endPause = n.w.cluster.beginDisruption(n)
	n.w.cluster.markDisruption()
}

// Resume undoes Pause.
func (n *Node) Resume() {
	if n.endPause == nil {
		return
	}
	n.logEvent("goes on")
	n.w.Net.SetBlackhole(n.addr, false)
	n.endPause()
	n.endPause = nil
	n.w.cluster.markDisruption()
}

// disruption is a period during which a node may be unable to record its deliveries.
type disruption struct {
	node     *Node     // nil for all nodes
	from, to time.Time // to is zero until the disruption ends
}

// recoveryTime is how long the cluster may take to recover from a disruption.
const recoveryTime = time.Minute

// handoverTime is how long a degraded leader may take to hand over. It would be 30 s with the default election timeout.
const handoverTime = 30 * electionTimeout

// beginDisruption records the start of a disruption of n, or of all nodes if n is nil. It returns a function that
// records its end.
func (ns *nodeSet) beginDisruption(n *Node) (end func()) {
	d := &disruption{node: n, from: time.Now()}
	ns.disruptions = append(ns.disruptions, d)
	return func() { d.to = time.Now() }
}

// markDisruption records a momentary disruption, from which all nodes need time to recover.
func (ns *nodeSet) markDisruption() {
	ns.disruptions = append(ns.disruptions, &disruption{from: time.Now(), to: time.Now()})
}

// wasDisrupted reports whether n may have been unable to record a delivery made at the given time.
func (ns *nodeSet) wasDisrupted(n *Node, at time.Time) bool {
	for _, d := range ns.disruptions {
		if (d.node == nil || d.node == n) && at.After(d.from.Add(-commitWindow)) && (d.to.IsZero() || at.Before(d.to.Add(recoveryTime))) {
			return true
		}
	}
	for proc := range ns.pastProcs() {
		if proc.owner != n && at.After(proc.unrecordedSince()) && at.Before(proc.endedAt.Add(recoveryTime)) {
			return true // that process may have been the leader
		}
	}
	return false
}
