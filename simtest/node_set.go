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

// SetDiskFree is Computer.DiskFree.
func (w *World) SetDiskFree(bytes uint64) { w.cluster.nodes[0].SetDiskFree(bytes) }

// SetClockSkew is Computer.ClockIsWrong.
func (w *World) SetClockSkew(skew time.Duration) { w.cluster.nodes[0].SetClockSkew(skew) }

// nodeSet is the provider's nodes. It finds the leader, reads the replicated state and simulates partitions.
type nodeSet struct {
	*testRun
	net *Net

	nodes       []*Node
	clockJumps  []time.Time // when a wall clock was changed
	disruptions []*disruption
	onHeal      []func()   // what ends with the partition; nil: there is none
	picker      nodePicker // of a node, where several do
}

// Instance is the node whose rows are read; there must be one at work, see down.
func (ns *nodeSet) Instance() *node.Node { return ns.readNode().proc.node }

// readNode is the computer whose node's rows are read: the leader, or where there is
// none any that runs. nil: none does.
func (ns *nodeSet) readNode() *Node {
	if len(ns.nodes) == 1 {
		if ns.nodes[0].isDown() {
			return nil
		}
		return ns.nodes[0]
	}
	if leader := ns.leader(); leader != nil {
		return leader
	}
	for _, n := range ns.nodes {
		if !n.isDown() {
			return n
		}
	}
	return nil
}

// leader is the computer whose node leads. Who was cut off may still think that he
// does: of two it is the one who is further. nil: nobody leads.
func (ns *nodeSet) leader() (leader *Node) {
	maxApplied := uint64(0)
	for _, r := range ns.replicas() {
		if r.node.proc.node.Cluster().IsLeader() && (leader == nil || r.applied > maxApplied) {
			leader, maxApplied = r.node, r.applied
		}
	}
	return leader
}

// isDown reports whether there is no node at work.
func (ns *nodeSet) isDown() bool { return ns.readNode() == nil }

// byAddr finds the computer with an address; nil: it is not the provider's.
func (ns *nodeSet) byAddr(a netip.Addr) *Node {
	for _, n := range ns.nodes {
		if n.addr == a {
			return n
		}
	}
	return nil
}

// pastProcs gives all lives that have ended, of all nodes.
func (ns *nodeSet) pastProcs() iter.Seq[*process] {
	return func(yield func(*process) bool) {
		for _, n := range ns.nodes {
			for _, proc := range n.pastProcs {
				if !yield(proc) {
					return
				}
			}
		}
	}
}

// nodePicker is the world's choice of a node. Any goroutine may choose.
type nodePicker struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

// shuffled are the nodes in the order in which somebody tries them: whoever wants
// something from the provider begins with any, and goes on to the next when he is
// not answered, as with MX hosts of one preference.
func (ns *nodeSet) shuffled() []*Node {
	if len(ns.nodes) == 1 {
		return ns.nodes
	}
	ns.picker.mu.Lock()
	defer ns.picker.mu.Unlock()
	out := make([]*Node, len(ns.nodes))
	for i, k := range ns.picker.rng.Perm(len(ns.nodes)) {
		out[i] = ns.nodes[k]
	}
	return out
}
