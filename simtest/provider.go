package simtest

import (
	"iter"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/node"
)

// This file is all of the provider's nodes together. A story of one node says Start,
// Crash and so on to the world, and means that node.

// Start starts the nodes and waits until they take mail.
func (w *World) Start() {
	w.t.Helper()
	for _, n := range w.cluster.nodes {
		n.Start()
	}
}

// Stop, Crash, CrashAfter, Restart, DiskFree and ClockIsWrong are the first node's.
func (w *World) Stop() { w.t.Helper(); w.cluster.nodes[0].Stop() }

// Crash is Computer.Crash.
func (w *World) Crash() { w.cluster.nodes[0].Crash() }

// CrashAfter is Computer.CrashAfter.
func (w *World) CrashAfter(n int) { w.cluster.nodes[0].CrashAfter(n) }

// Restart is Computer.Restart.
func (w *World) Restart() { w.t.Helper(); w.cluster.nodes[0].Restart() }

// DiskFree is Computer.DiskFree.
func (w *World) DiskFree(bytes uint64) { w.cluster.nodes[0].DiskFree(bytes) }

// ClockIsWrong is Computer.ClockIsWrong.
func (w *World) ClockIsWrong(by time.Duration) { w.cluster.nodes[0].ClockIsWrong(by) }

// nodeSet is the provider's nodes. It finds the leader, reads the replicated state and simulates partitions.
type nodeSet struct {
	*testRun
	net *Net

	nodes    []*Computer
	leaps    []time.Time // when a wall clock was changed
	troubles []*trouble
	parted   []func() // what ends with the partition; nil: there is none
	choice   choice   // of a node, where several do
}

// Node is the node whose rows are read; there must be one at work, see down.
func (ns *nodeSet) Node() *node.Node { return ns.reader().life.node }

// reader is the computer whose node's rows are read: the leader, or where there is
// none any that runs. nil: none does.
func (ns *nodeSet) reader() *Computer {
	if len(ns.nodes) == 1 {
		if ns.nodes[0].down() {
			return nil
		}
		return ns.nodes[0]
	}
	if leader := ns.leader(); leader != nil {
		return leader
	}
	for _, n := range ns.nodes {
		if !n.down() {
			return n
		}
	}
	return nil
}

// leader is the computer whose node leads. Who was cut off may still think that he
// does: of two it is the one who is further. nil: nobody leads.
func (ns *nodeSet) leader() (leader *Computer) {
	last := uint64(0)
	for _, r := range ns.replicas() {
		if r.of.life.node.Cluster().IsLeader() && (leader == nil || r.applied > last) {
			leader, last = r.of, r.applied
		}
	}
	return leader
}

// down reports whether there is no node at work.
func (ns *nodeSet) down() bool { return ns.reader() == nil }

// at finds the computer with an address; nil: it is not the provider's.
func (ns *nodeSet) at(a netip.Addr) *Computer {
	for _, n := range ns.nodes {
		if n.addr == a {
			return n
		}
	}
	return nil
}

// gone gives all lives that have ended, of all nodes.
func (ns *nodeSet) gone() iter.Seq[*life] {
	return func(yield func(*life) bool) {
		for _, n := range ns.nodes {
			for _, l := range n.gone {
				if !yield(l) {
					return
				}
			}
		}
	}
}

// choice is the world's choice of a node. Any goroutine may choose.
type choice struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

// inTurn are the nodes in the order in which somebody tries them: whoever wants
// something from the provider begins with any, and goes on to the next when he is
// not answered, as with MX hosts of one preference.
func (ns *nodeSet) inTurn() []*Computer {
	if len(ns.nodes) == 1 {
		return ns.nodes
	}
	ns.choice.mu.Lock()
	defer ns.choice.mu.Unlock()
	out := make([]*Computer, len(ns.nodes))
	for i, k := range ns.choice.rng.Perm(len(ns.nodes)) {
		out[i] = ns.nodes[k]
	}
	return out
}
