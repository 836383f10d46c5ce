package cluster

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

// A member record is corrupt on the leader's disk. The leader must not remove that member from Raft, because the
// member may hold the intact copy of the data.
func TestMemberWithDamagedRecordKeepsItsVote(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		victim := tc.followers()[0].name
		tx := l.db.Begin()
		if err := tx.Set([]byte("n/m/"+victim), []byte("no CBOR")); err != nil {
			t.Fatal(err)
		}
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		l.onMembersChanged(l.fsm.machine.Applied())
		if members, err := l.Membership().Members(); err == nil || len(members) != 2 {
			t.Fatalf("the row is not damaged: %v, %v", members, err)
		}
		for range 3 {
			if err := l.reconcileRaftConfig(); err != nil {
				t.Error(err)
			}
		}
		f := l.raft.GetConfiguration()
		if err := f.Error(); err != nil || len(f.Configuration().Servers) != 3 {
			t.Errorf("of three nodes those are left that keep the mail: %v, %v", f.Configuration().Servers, err)
		}
	})
}

// A leader that is demoted continues as a follower, and can become a voter again.
func TestDemotedLeaderKeepsRunning(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		var l *testNode
		tc.eventually("the leader's vote is taken", func() error {
			l = tc.leader()
			return l.raft.DemoteVoter(raft.ServerID(l.name), 0, configChangeTimeout).Error()
		})
		tc.eventually("another leads, and all have a vote", func() error {
			now := tc.leader()
			f := now.raft.GetConfiguration()
			if err := f.Error(); err != nil {
				return err
			}
			for _, v := range f.Configuration().Servers {
				if v.Suffrage != raft.Voter {
					return fmt.Errorf("%s has none", v.ID)
				}
			}
			return l.Barrier(t.Context())
		})
	})
}
