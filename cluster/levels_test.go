package cluster

import (
	"errors"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/internal/kv"
)

// After a crash the member records may exist only in the log. Older members would stop at an entry that is
// proposed with this build's version before the log is replayed.
func TestANodeWithoutMemberRecordsAssumesOlderPeers(t *testing.T) {
	s := newSeveral(t, 2, nil)
	s.equal()
	leader, follower := s.leader(), s.followers()[0]
	s.kill(follower)
	s.kill(leader)
	n := s.boot(leader)                      // it has no quorum, so it applies nothing
	err := n.writeOwn(func(tx kv.Tx) error { // in case the state was flushed
		return errors.Join(tx.Delete([]byte(membership.Prefix+"m/"+leader.name)), tx.Delete([]byte(membership.Prefix+"m/"+follower.name)))
	})
	if err != nil {
		t.Fatal(err)
	}
	n.shown.speaks.Store(nil) // writeOwn does not invalidate the cached protocol version
	active, err := machine.ActiveProtocol(n.db)
	if level, _ := n.Speaks(); err != nil || level != 1 || n.protocol() > max(active, 1) {
		t.Errorf("commands of version %d are proposed in entries of version %d; active: %d, %v", level, n.protocol(), active, err)
	}
}
