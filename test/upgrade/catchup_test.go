package upgrade

import (
	"slices"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// shortLog makes a few hundred kilobytes of mail fill several Raft log segments.
var shortLog = harness.Settings{
	"node.raft.keep_bytes": "1MiB", "node.raft.snapshot_bytes": "1MiB", "node.provider_domains": []string{"provider.example"},
}

// While a cluster is upgraded one node at a time, a node that is behind a truncated log catches up, whichever build it
// and the leader run.
func TestNodesCatchUpDuringAnUpgrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, old := range []build{buildProtocol13, buildProtocol23, buildPrevious} {
		t.Run(string(old), func(t *testing.T) {
			if old == buildProtocol23 {
				tier.Long(t)
			}
			t.Parallel()
			tc := newTestClusterWith(t, 3, old, func(s *server) { s.Set(shortLog) })
			tc.newSuspendedCustomer(t)
			store := newMailStore(t)
			store.add(tc[0])

			tc.catchUp(t, store, tc[0], tc[2], buildCurrent) // a new follower and an old leader
			tc.catchUp(t, store, tc[2], tc[1], old)          // an old follower and a new leader
			if old == buildPrevious {
				tc.upgrade(t, tc[1], buildCurrent)
				tc.catchUp(t, store, tc[2], tc[0], buildCurrent) // the last node
			} else {
				tc.catchUp(t, store, tc[2], tc[1], buildCurrent) // both are new, and the third node is old
				tc.upgrade(t, tc[0], buildCurrent)
				tc.waitProtocol(t, machine.ProtocolVersion)
				tc.catchUp(t, store, tc[2], tc[0], buildCurrent) // all are new, and hold bodies that the old build stored
			}
			for _, s := range tc {
				store.check(s)
			}
			tc.stopAndCompare(t)
		})
	}
}

// catchUp stops follower until leader has truncated its log, restarts it with the given build, and checks its mail.
func (tc testCluster) catchUp(t *testing.T, store *mailStore, leader, follower *server, build build) {
	t.Helper()
	if tc.leader(t) != leader {
		tc.transferLeadership(t, leader)
	}
	follower.Stop()
	running := slices.DeleteFunc(slices.Clone(tc), func(s *server) bool { return s == follower })
	entry := leader // the node that receives the mail
	for _, s := range running {
		if s.build == buildProtocol13 || s.build == buildProtocol23 { // upgraded nodes defer it
			entry = s
		}
	}
	store.add(entry)
	store.truncateLogs(entry, running...) // both, in case the leader changes
	follower.useBuild(build)
	follower.Start()
	installed := "installed a snapshot from another node"
	if build == buildProtocol13 {
		installed = "all rows were taken from another node"
	}
	if err := follower.Process().WaitForLog(installed); err != nil {
		t.Fatal(err)
	}
	tc.waitHealthy(t)
	store.check(follower)
}
