package upgrade

import (
	"slices"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// shortLog makes a few hundred kilobytes of mail fill several Raft log segments.
var shortLog = harness.Settings{
	"node.raft.retention_bytes": "1MiB", "node.raft.snapshot_bytes": "1MiB", "node.provider_domains": []string{"provider.example"},
}

// While a cluster is upgraded one node at a time, a node that is behind a truncated log catches up, whichever build it
// and the leader run.
func TestNodesCatchUpDuringAnUpgrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestClusterWith(t, 3, buildPrevious, func(s *server) { s.Set(shortLog) })
	tc.addCustomer(t, "127.0.0.1:1")
	tc.suspend(t)
	store := newMailStore(t)
	store.add(tc[0])

	tc.catchUp(t, store, tc[0], tc[2], buildCurrent)  // a new follower and an old leader
	tc.catchUp(t, store, tc[2], tc[1], buildPrevious) // an old follower and a new leader
	tc.upgrade(t, tc[1], buildCurrent)
	tc.catchUp(t, store, tc[2], tc[0], buildCurrent) // the last node
	for _, s := range tc {
		store.check(s)
	}
	tc.stopAndCompare(t)
}

// catchUp stops follower until leader has truncated its log, restarts it with the given build, and checks its mail.
func (tc testCluster) catchUp(t *testing.T, store *mailStore, leader, follower *server, build build) {
	t.Helper()
	if tc.leader(t) != leader {
		tc.transferLeadership(t, leader)
	}
	follower.Stop()
	running := slices.DeleteFunc(slices.Clone(tc), func(s *server) bool { return s == follower })
	store.add(leader)
	send := func() { store.send(leader, 4000, 1000, 1000, 1000, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1) }
	truncateLogs(t, send, running...) // both, in case the leader changes
	follower.useBuild(build)
	follower.Start()
	must(t, follower.Process().WaitForLog("installed a snapshot from another node"))
	tc.waitHealthy(t)
	store.check(follower)
}
