package simtest

import (
	"slices"
	"strings"
	"time"
)

// This file is what goes wrong between the provider's nodes.

// nodeLink is the line between two nodes: see Line.Window.
var nodeLink = Link{Latency: 500 * time.Microsecond, Window: 4 << 20}

// setPeerLinks lays the lines from a new computer to the others.
func (n *Node) setPeerLinks(l Link) {
	for _, other := range n.w.cluster.nodes {
		if other != n {
			n.w.Net.SetLinkBetween(n.addr, other.addr, l)
		}
	}
}

// Partition cuts some nodes off from the others, which they may still reach by no
// other way; both parts reach the rest of the world. It ends the partition before it.
func (ns *nodeSet) Partition(nodes ...*Node) {
	ns.partition("cut off from the other nodes", nodes, true, true)
}

// BlockInbound lets nothing that the other nodes say reach some nodes.
func (ns *nodeSet) BlockInbound(nodes ...*Node) {
	ns.partition("deaf to the other nodes", nodes, false, true)
}

// BlockOutbound lets nothing that some nodes say reach the others.
func (ns *nodeSet) BlockOutbound(nodes ...*Node) {
	ns.partition("not heard by the other nodes", nodes, true, false)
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
	var blocked []direction
	for n := range isolated {
		for _, other := range ns.nodes {
			if isolated[other] {
				continue
			}
			if blockOut {
				blocked = append(blocked, direction{n.addr, other.addr})
			}
			if blockIn {
				blocked = append(blocked, direction{other.addr, n.addr})
			}
		}
	}
	ns.net.Partition(blocked...)
	// Who is in the smaller part is cut off for as long as it lasts, and where a node has
	// no vote, perhaps everybody.
	hasLearner := slices.ContainsFunc(ns.nodes, func(n *Node) bool { return n.learner })
	for _, n := range ns.nodes {
		if hasLearner || isolated[n] == (2*len(isolated) < len(ns.nodes)) {
			ns.onHeal = append(ns.onHeal, ns.beginDisruption(n))
		}
	}
	ns.markDisruption()
}

// HealPartition ends a partition.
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

// Pause lets nothing pass to or from the node, as if its process were stopped. Unlike
// then, its clocks go on: in a bubble no single goroutine can be kept from running.
func (n *Node) Pause() {
	n.logEvent("is paused")
	n.w.Net.SetBlackhole(n.addr, true)
	n.endPause = n.w.cluster.beginDisruption(n)
	n.w.cluster.markDisruption()
}

// Resume ends a pause.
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

// disruption is a time in which a node may not be able to record what it has done.
type disruption struct {
	node     *Node     // nil: all
	from, to time.Time // to is zero: it goes on
}

// recoveryTime is how long the nodes may take to find together again.
const recoveryTime = time.Minute

// beginDisruption begins a trouble of a node.
func (ns *nodeSet) beginDisruption(n *Node) (end func()) {
	d := &disruption{node: n, from: time.Now()}
	ns.disruptions = append(ns.disruptions, d)
	return func() { d.to = time.Now() }
}

// markDisruption is a moment after which the nodes have to find together again.
func (ns *nodeSet) markDisruption() {
	ns.disruptions = append(ns.disruptions, &disruption{from: time.Now(), to: time.Now()})
}

// wasDisrupted reports whether a node may not have recorded what it did at a time.
func (ns *nodeSet) wasDisrupted(n *Node, at time.Time) bool {
	for _, d := range ns.disruptions {
		if (d.node == nil || d.node == n) && at.After(d.from.Add(-commitWindow)) && (d.to.IsZero() || at.Before(d.to.Add(recoveryTime))) {
			return true
		}
	}
	for proc := range ns.pastProcs() {
		if proc.owner != n && at.After(proc.unrecordedSince()) && at.Before(proc.endedAt.Add(recoveryTime)) {
			return true // perhaps it led
		}
	}
	return false
}
