package simtest

import (
	"iter"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/node"
	"bsmtpd/simtest/simnet"
)

// This file handles the nodes as a group. In a single-node scenario, World methods such as Start and Crash act on
// the only node.

// Start starts all nodes and waits until they accept mail.
func (w *World) Start() {
	w.t.Helper()
	for _, n := range w.cluster.nodes {
		n.Start()
	}
}

// Stop calls Node.Stop on the first node.
func (w *World) Stop() { w.t.Helper(); w.cluster.nodes[0].Stop() }

// Crash calls Node.Crash on the first node.
func (w *World) Crash() { w.cluster.nodes[0].Crash() }

// CrashAfter calls Node.CrashAfter on the first node.
func (w *World) CrashAfter(n int) { w.cluster.nodes[0].CrashAfter(n) }

// Restart calls Node.Restart on the first node.
func (w *World) Restart() { w.t.Helper(); w.cluster.nodes[0].Restart() }

// SetDiskFree calls Node.SetDiskFree on the first node.
func (w *World) SetDiskFree(bytes uint64) { w.cluster.nodes[0].SetDiskFree(bytes) }

// SetClockSkew calls Node.SetClockSkew on the first node.
func (w *World) SetClockSkew(skew time.Duration) { w.cluster.nodes[0].SetClockSkew(skew) }

// nodeSet is the provider's nodes. It finds the leader, reads the replicated state and simulates partitions.
type nodeSet struct {
	*testRun
	net *simnet.Net

	nodes       []*Node
	clockJumps  []time.Time // times at which a wall clock was changed
	disruptions []*disruption
	onHeal      []func() // called when the partition heals; nil if there is no partition
	picker      nodePicker
}

// Instance returns the server instance from which tests read the replicated state. At least one node must be
// running; see isDown.
func (ns *nodeSet) Instance() *node.Node { return ns.readNode().proc.node }

// readNode returns the node from which tests read the replicated state: the leader, or else any running node. It
// returns nil if all nodes are down.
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

// leader returns the leader, or nil if there is none. A partitioned node may still consider itself the leader, so
// of two leaders it returns the one with the higher applied index.
func (ns *nodeSet) leader() (leader *Node) {
	maxApplied := uint64(0)
	for _, r := range ns.replicas() {
		if r.node.proc.node.Cluster().IsLeader() && (leader == nil || r.applied > maxApplied) {
			leader, maxApplied = r.node, r.applied
		}
	}
	return leader
}

// isDown reports whether all nodes are down.
func (ns *nodeSet) isDown() bool { return ns.readNode() == nil }

// byAddr returns the node with address a, or nil if there is none.
func (ns *nodeSet) byAddr(a netip.Addr) *Node {
	for _, n := range ns.nodes {
		if n.addr == a {
			return n
		}
	}
	return nil
}

// pastProcs returns an iterator over the ended processes of all nodes.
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

// nodePicker is the random source for nodeSet.shuffled, which any goroutine may call.
type nodePicker struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

// shuffled returns the nodes in random order. A client tries them in that order until one responds, as with MX
// hosts of equal preference.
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
