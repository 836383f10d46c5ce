package upgrade

import (
	"slices"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/tier"
)

// The nodes are upgraded from the previous release one at a time under load. No running node defers a message, and
// every message arrives once, whichever builds accept it and lead the cluster. That includes a rollback and the
// finalization.
func TestRollingUpgradeFromPreviousRelease(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFeatures(t, 3, nil)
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
	tc.upgrade(t, tc[2], buildPrevious)
	tc.transferLeadership(t, tc[2])
	f.sendEveryKind(t, tc[2])
	tc.upgrade(t, tc[2], buildCurrent)
	expectContains(t, tc[2].Try("cluster", "finalize").Output(), "node n1 runs an older release")

	tc.upgrade(t, tc[0], buildCurrent)
	tc.waitProtocol(t, machine.PreviousProtocol)
	tc[0].runAllCommands(t)
	tc[0].CLI("cluster", "finalize")
	tc.waitProtocol(t, machine.ProtocolVersion)
	f.sendEveryKind(t, tc[1])
	stop()
	f.ledger.waitArrived(t)

	for _, s := range tc {
		if after := s.dumpCustomerData(t); !slices.Equal(after, before) {
			t.Errorf("before the upgrade there was\n%q\nand on %s there is\n%q", before, s.Name(), after)
		}
	}
	f.releaseAll(t, tc[2])
	f.ledger.audit(t, tc)
	tc.stopAndCompare(t)
}
