package simtest

import (
	"context"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// Each bug imitates a cluster that breaks a rule for nodes that half work; see plantedBug.
func TestPlantedBugsAreFoundUnderPartialFaults(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	for _, c := range []struct {
		bug   plantedBug
		fault partialFault
	}{
		{plantedBug{name: "a leader with a lossy link stays", guarantee: 19}, keepingTheLead(lossyLink)},
		{plantedBug{name: "no other node gets the connections", guarantee: 20}, onEveryNode(failingConnections)},
		{plantedBug{name: "one node's word bounces mail", guarantee: 20}, onEveryNode(wrongResolver)},
		{plantedBug{name: "the wrong node is blamed", guarantee: 21}, onLeader(fullDisk)},
	} {
		t.Run(c.bug.name, func(t *testing.T) {
			c.bug.mustDetect(t, 50, func(w *World) {
				w.journal.allowError("raft: ")
				w.FormCluster()
				newSimulation(w).runPartialFault(c.fault)
			}, 3)
		})
	}
}

// keepingTheLead returns a fault whose node gets the leadership back after each handover.
func keepingTheLead(f partialFault) partialFault {
	return partialFault{f.name, func(faulty *Node, strength float64) func() {
		w := faulty.w
		for _, n := range w.cluster.nodes {
			cluster := n.proc.node.Cluster()
			w.Go(func() {
				for w.SleepUnlessDone(20 * time.Millisecond) {
					if n != faulty && cluster.IsLeader() {
						cluster.TransferLeadership(context.Background(), faulty.name)
					}
				}
			})
		}
		return f.inject(faulty, strength)
	}}
}

// onEveryNode returns a fault from which no other node can take over.
func onEveryNode(f partialFault) partialFault {
	return partialFault{f.name, func(faulty *Node, strength float64) func() {
		for _, n := range faulty.w.cluster.nodes {
			f.inject(n, strength)
		}
		return func() {}
	}}
}

// onLeader returns a fault that affects the leader, even if the checks take it for healthy.
func onLeader(f partialFault) partialFault {
	return partialFault{f.name, func(faulty *Node, strength float64) func() {
		return f.inject(faulty.w.cluster.leader(), strength)
	}}
}
