package upgrade

import (
	"path/filepath"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/tier"
)

// The nodes are upgraded from the previous release one at a time under load. No running node defers a message, and
// every message arrives once, whichever builds accept it and lead the cluster. A node can be rolled back until the last
// node is upgraded. After that, the previous release refuses the data.
func TestRollingUpgradeFromPreviousRelease(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFeatures(t, buildProtocol22)
	tc := f.testCluster
	tc[0].CLI("events", "--all", "--on")
	tc[0].addPopulatedCustomer(t)
	before := tc[0].dumpCustomerData(t)
	stop := f.ledger.startSenders(t, tc, 3, false)

	tc.upgrade(t, tc[2], buildCurrent)
	for _, leader := range []*server{tc[0], tc[2]} { // the old build, then the new one
		tc.transferLeadership(t, leader)
		for _, s := range tc[1:] {
			f.sendEveryKind(t, s)
			s.runAllCommands(t)
		}
	}

	// A node that has led the cluster with the new build is rolled back, and leads it again.
	tc.upgrade(t, tc[1], buildCurrent)
	tc.upgrade(t, tc[2], buildProtocol22)
	tc.transferLeadership(t, tc[2])
	f.sendEveryKind(t, tc[2])
	tc.upgrade(t, tc[2], buildCurrent)
	tc.waitProtocol(t, 22)

	tc.upgrade(t, tc[0], buildCurrent)
	tc.waitProtocol(t, machine.ProtocolVersion)
	for _, s := range tc {
		f.sendEveryKind(t, s)
	}
	stop()
	f.ledger.waitArrived(t)

	file, repo := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "repo")
	tc[1].CLI("cluster", "backup", file)
	tc[1].CLI("backup", "create", "--repo", repo)
	for _, s := range tc {
		if after := s.dumpCustomerData(t); after != before {
			t.Errorf("before the upgrade there was\n%s\nand on %s there is\n%s", before, s.Name(), after)
		}
	}
	f.releaseAll(t, tc[2])
	f.ledger.audit(t, tc)
	tc.stopAndCompare(t)
	tc[1].expectRefusal(t, buildProtocol22, file, repo)
}
