package move

import (
	"fmt"
	"slices"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

type crash struct {
	source bool // otherwise the destination is killed
	at     point
}

// ciCrashes are the crashes that the integration tier tests. The long tier tests all of them.
var ciCrashes = []crash{{true, point{"bodies", true}}, {true, point{"open", true}}, {false, point{"records", true}}}

func TestMoveSurvivesACrashAtEachStep(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, step := range []string{"reserve", "missing", "bodies", "records", "verify", "open"} {
		for _, c := range []crash{{true, point{step, false}}, {true, point{step, true}}, {false, point{step, false}}, {false, point{step, true}}} {
			t.Run(fmt.Sprintf("%s/source=%t,replied=%t", step, c.source, c.at.reply), func(t *testing.T) {
				if !slices.Contains(ciCrashes, c) {
					tier.Long(t)
				}
				testCrash(newFixture(t), c)
			})
		}
	}
}

func testCrash(fx *fixture, c crash) {
	before := fx.fillMailbox()
	tr := startTraffic(fx.t, fx.source)
	tr.waitForMore(fx.t)
	victim := fx.destination
	if c.source {
		victim = fx.source
	}
	resume := fx.moveUntil(c.at)
	victim.Kill()
	resume(true)
	victim.Start()
	expectOutcome(fx.t, fx.source, wire.MoveForwarding)
	expectOutcome(fx.t, fx.destination, wire.MoveOpen)
	fx.expectDelivered(tr, fx.destination)
	expectClientState(fx.t, fx.destination, before)
}

func TestAnotherLeaderFinishesTheMove(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	fx := &fixture{t: t, route: harness.FreeAddr(t, "127.0.0.1"), outbound: newMailSink(t, harness.FreeAddr(t, "127.0.0.1"))}
	sources, destinations := fx.startCluster("a"), fx.startCluster("b")
	fx.source, fx.destination = sources[1], destinations[1] // followers, which stay up
	fx.proxy = newProxy(t, fx.destination.Addr("api.address"))
	fx.addCustomer()
	before := fx.fillMailbox()
	tr := startTraffic(t, fx.source)
	tr.waitForMore(t)

	resume := fx.moveUntil(point{"records", true})
	sources[0].Kill()
	destinations[0].Kill()
	resume(true)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	fx.expectDelivered(tr, fx.destination)
	expectClientState(t, fx.destination, before)
}

// startCluster starts three voters. The first is the leader.
func (fx *fixture) startCluster(prefix string) (nodes []*harness.Server) {
	for i := range 3 {
		s := fx.newServer(fmt.Sprint(prefix, i))
		s.Set(harness.Settings{"node.cluster.listen": harness.FreeAddr(fx.t, "127.0.0.1")})
		if nodes = append(nodes, s); i == 0 {
			s.InitCluster()
		} else {
			s.JoinVia(nodes[0])
		}
		s.Start()
	}
	harness.Until(fx.t, "all nodes vote", func() bool {
		c, err := nodes[0].Cluster()
		return err == nil && len(c.Members) == 3 && !slices.ContainsFunc(c.Members, func(m wire.ClusterMember) bool {
			return m.Role != wire.RoleVoter && m.Role != wire.RoleLeader
		})
	})
	return nodes
}
