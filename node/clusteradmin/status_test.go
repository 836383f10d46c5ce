package clusteradmin

import (
	"reflect"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/mail"
)

func TestMemberToWire(t *testing.T) {
	until := time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC)
	member := membership.Member{Node: "b", Address: "b:2600", Site: "east", Version: "1.0", Protocol: 2, NotAfter: mail.At(until)}
	self := cluster.SelfStatus{Term: 3, Applied: 90, LastContact: 12 * time.Millisecond, Version: "1.1", DiskFree: 5}
	for name, c := range map[string]struct {
		m    cluster.MemberStatus
		want wire.ClusterMember
	}{
		"follower": {cluster.MemberStatus{Member: member, Role: wire.RoleVoter, Reachable: true, Self: self},
			wire.ClusterMember{Role: wire.RoleVoter, Reachable: true, LastContactMS: 12, Term: 3, Applied: 90, Lag: 10, DiskFree: 5, Version: "1.1", Ready: true}},
		"ahead of the last known index": {cluster.MemberStatus{Member: member, Role: wire.RoleVoter, Reachable: true, Self: cluster.SelfStatus{Applied: 101, DiskFree: -1}},
			wire.ClusterMember{Role: wire.RoleVoter, Reachable: true, Applied: 101, DiskFree: -1, Version: "1.0", Ready: true}},
		"no contact with a leader yet": {cluster.MemberStatus{Member: member, Role: wire.RoleJoining, Reachable: true, Self: cluster.SelfStatus{LastContact: 1<<63 - 1, NotReady: []string{"starting"}}},
			wire.ClusterMember{Role: wire.RoleJoining, Reachable: true, LastContactMS: -1, Lag: 100, Version: "1.0", Reasons: []string{"starting"}}},
		"unreachable": {cluster.MemberStatus{Member: member, Role: wire.RoleVoter, Self: self},
			wire.ClusterMember{Role: wire.RoleVoter, LastContactMS: -1, DiskFree: -1, Version: "1.0", Reasons: []string{"it does not answer"}}},
	} {
		c.want.Node, c.want.Address, c.want.Site, c.want.Speaks, c.want.CertificateUntil = "b", "b:2600", "east", 2, until
		if got := memberToWire(c.m, "a", 100); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s:\n%+v\nwant\n%+v", name, got, c.want)
		}
	}
	if got := memberToWire(cluster.MemberStatus{Member: member, Role: wire.RoleLeader, Reachable: true, Self: self}, "b", 90); got.LastContactMS != 0 || got.Lag != 0 {
		t.Errorf("the leader: %+v", got)
	}
}
