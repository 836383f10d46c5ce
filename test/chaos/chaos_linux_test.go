package chaos

import (
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestNoMailIsLostUnderFaults injects faults under load, lets the cluster recover, and compares the acknowledged
// messages with the delivered ones.
func TestNoMailIsLostUnderFaults(t *testing.T) {
	tier.Integration(t)
	fx := newFixture(t, *clusterSize, 6)
	fx.logf("seed %d, %d nodes, %.1f minutes", harness.Seed(), *clusterSize, *minutes)
	fx.startLoad(8)
	fx.injectFaults(time.Duration(*minutes * float64(time.Minute)))
	fx.net.Heal()
	fx.waitHealthy("all faults")
	harness.Until(t, "there was load", func() bool { return float64(fx.ledger.Acked()) >= max(120, 60**minutes*5) })
	fx.stopLoad()
	fx.logf("drains; %s; replies %v", fx.net, fx.ledger.Replies())
	fx.drain()
	fx.checkReplicasEqual()
	fx.audit()
}

// checkReplicasEqual stops the nodes and compares their state stores. Nodes with the same applied index must have
// the same hash.
//
// To make all nodes stop at the same index, they are partitioned once they have caught up. Otherwise a stopping
// leader would transfer leadership, which appends entries. An entry can still be appended just before the
// partition, so there are several attempts.
func (fx *fixture) checkReplicasEqual() {
	fx.t.Helper()
	const tries = 5
	hashByIndex := map[uint64]string{}
	for try := range tries {
		if try > 0 {
			fx.waitHealthy("the comparison of rows")
		}
		clear(hashByIndex)
		for _, n := range fx.nodes {
			fx.checkUnexpectedExit(n, "none")
		}
		fx.waitApplied()
		fx.partitionAll()
		fx.forAllNodes((*node).stop)
		fx.net.Heal()
		for _, n := range fx.nodes {
			applied, hash := n.verify()
			fx.logf("%s: rows up to entry %d, digest %.16s", n.Name(), applied, hash)
			if prev := hashByIndex[applied]; prev != "" && prev != hash || hash == "" {
				fx.t.Errorf("%s has other rows than another node has up to the same entry %d", n.Name(), applied)
			}
			hashByIndex[applied] = hash
		}
		if len(hashByIndex) == 1 || fx.t.Failed() {
			break
		}
	}
	if len(hashByIndex) > 1 {
		fx.t.Errorf("the nodes' rows end at different entries after %d tries: %v", tries, hashByIndex)
	}
}

// waitApplied waits until all nodes have committed and applied the same Raft log entries.
func (fx *fixture) waitApplied() {
	fx.t.Helper()
	harness.Until(fx.t, "all nodes have applied the same entries", func() bool {
		c, err := fx.nodes[0].Cluster()
		if err != nil || len(c.Members) != len(fx.nodes) {
			return false
		}
		for _, m := range c.Members {
			if !m.Reachable || m.Applied != c.Members[0].Applied {
				return false
			}
		}
		return true
	})
}

// partitionAll cuts the link between every pair of nodes.
func (fx *fixture) partitionAll() {
	for _, a := range fx.nodes {
		for _, b := range fx.nodes[:a.id-1] {
			fx.net.SetBoth(a.id, b.id, cutLink)
		}
	}
}

func (fx *fixture) audit() {
	fx.t.Helper()
	a := fx.ledger.Audit(fx.explainDuplicate)
	for _, f := range a.Violations[:min(20, len(a.Violations))] {
		fx.t.Error(f)
	}
	if len(a.Violations) > 20 {
		fx.t.Errorf("and %d faults more", len(a.Violations)-20)
	}
	if fx.t.Failed() {
		for _, f := range fx.faults {
			fx.t.Log(f)
		}
	}
	kinds := map[string]int{}
	for _, f := range fx.faults {
		kinds[f.kind]++
	}
	fx.logf("seed %d: %s; %d faults %v; %d logins reported, %d failed", harness.Seed(), a, len(fx.faults), kinds, fx.logins.Load(), fx.failedLogins.Load())
}
