package simtest

import (
	"slices"
	"strings"
	"time"
)

// This file is what goes wrong between the provider's nodes.

// nodeLine is the line between two nodes: see Line.Window.
var nodeLine = Line{Latency: 500 * time.Microsecond, Window: 4 << 20}

// wire lays the lines from a new computer to the others.
func (n *Computer) wire(l Line) {
	for _, other := range n.w.cluster.nodes {
		if other != n {
			n.w.Net.SetLineBetween(n.addr, other.addr, l)
		}
	}
}

// Partition cuts some nodes off from the others, which they may still reach by no
// other way; both parts reach the rest of the world. It ends the partition before it.
func (ns *nodeSet) Partition(part ...*Computer) {
	ns.part("cut off from the other nodes", part, true, true)
}

// Deafen lets nothing that the other nodes say reach some nodes.
func (ns *nodeSet) Deafen(part ...*Computer) { ns.part("deaf to the other nodes", part, false, true) }

// Mute lets nothing that some nodes say reach the others.
func (ns *nodeSet) Mute(part ...*Computer) {
	ns.part("not heard by the other nodes", part, true, false)
}

func (ns *nodeSet) part(what string, part []*Computer, mute, deaf bool) {
	ns.Join()
	inside := map[*Computer]bool{}
	var names []string
	for _, n := range part {
		inside[n] = true
		names = append(names, n.name)
	}
	ns.Note("%s: %s", what, strings.Join(names, ", "))
	var ways []way
	for n := range inside {
		for _, other := range ns.nodes {
			if inside[other] {
				continue
			}
			if mute {
				ways = append(ways, way{n.addr, other.addr})
			}
			if deaf {
				ways = append(ways, way{other.addr, n.addr})
			}
		}
	}
	ns.net.Part(ways...)
	// Who is in the smaller part is cut off for as long as it lasts, and where a node has
	// no vote, perhaps everybody.
	learner := slices.ContainsFunc(ns.nodes, func(n *Computer) bool { return n.learner })
	for _, n := range ns.nodes {
		if learner || inside[n] == (2*len(inside) < len(ns.nodes)) {
			ns.parted = append(ns.parted, ns.troubled(n))
		}
	}
	ns.upset()
}

// Join ends a partition.
func (ns *nodeSet) Join() {
	if ns.parted == nil {
		return
	}
	ns.Note("all nodes reach each other")
	ns.net.Part()
	for _, over := range ns.parted {
		over()
	}
	ns.parted = nil
	ns.upset()
}

// Pause lets nothing pass to or from the node, as if its process were stopped. Unlike
// then, its clocks go on: in a bubble no single goroutine can be kept from running.
func (n *Computer) Pause() {
	n.note("is paused")
	n.w.Net.Silence(n.addr, true)
	n.awake = n.w.cluster.troubled(n)
	n.w.cluster.upset()
}

// Resume ends a pause.
func (n *Computer) Resume() {
	if n.awake == nil {
		return
	}
	n.note("goes on")
	n.w.Net.Silence(n.addr, false)
	n.awake()
	n.awake = nil
	n.w.cluster.upset()
}

// trouble is a time in which a node may not be able to record what it has done.
type trouble struct {
	who      *Computer // nil: all
	from, to time.Time // to is zero: it goes on
}

// regroup is how long the nodes may take to find together again.
const regroup = time.Minute

// troubled begins a trouble of a node.
func (ns *nodeSet) troubled(n *Computer) (over func()) {
	t := &trouble{who: n, from: time.Now()}
	ns.troubles = append(ns.troubles, t)
	return func() { t.to = time.Now() }
}

// upset is a moment after which the nodes have to find together again.
func (ns *nodeSet) upset() {
	ns.troubles = append(ns.troubles, &trouble{from: time.Now(), to: time.Now()})
}

// wasTroubled reports whether a node may not have recorded what it did at a time.
func (ns *nodeSet) wasTroubled(n *Computer, at time.Time) bool {
	for _, t := range ns.troubles {
		if (t.who == nil || t.who == n) && at.After(t.from.Add(-afterwards)) && (t.to.IsZero() || at.Before(t.to.Add(regroup))) {
			return true
		}
	}
	for l := range ns.gone() {
		if l.computer != n && at.After(l.unsure()) && at.Before(l.at.Add(regroup)) {
			return true // perhaps it led
		}
	}
	return false
}
