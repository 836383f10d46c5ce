package cluster

import (
	"errors"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/internal/kv"
)

// After a crash the member records may exist only in the log. Members at an older protocol version would stop at an
// entry that is proposed with this build's version before the log is replayed.
func TestANodeWithoutMemberRecordsAssumesOlderPeers(t *testing.T) {
	tc := newTestCluster(t, 2, nil)
	tc.waitConverged()
	leader, follower := tc.leader(), tc.followers()[0]
	tc.kill(follower)
	tc.kill(leader)
	n := tc.boot(leader)                       // it has no quorum, so it applies nothing
	err := n.writeLocal(func(tx kv.Tx) error { // in case the state was flushed
		return errors.Join(tx.Delete([]byte(membership.Prefix+"m/"+leader.name)), tx.Delete([]byte(membership.Prefix+"m/"+follower.name)))
	})
	if err != nil {
		t.Fatal(err)
	}
	n.published.protocol.Store(nil) // writeLocal does not invalidate the cached protocol version
	active, err := machine.ActiveProtocol(n.db)
	if protocol, _ := n.CommonProtocol(); err != nil || protocol != 1 || n.entryProtocol() > max(active, 1) {
		t.Errorf("commands of version %d are proposed in entries of version %d; active: %d, %v", protocol, n.entryProtocol(), active, err)
	}
}
