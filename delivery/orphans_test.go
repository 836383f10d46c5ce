package delivery

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// startPushOn starts a session for c1 on node, to a server that takes delay to accept each message.
func startPushOn(f *clusterFixture, node string, messages int, delay time.Duration) *fakeMX {
	f.t.Helper()
	all := f.addCustomers(1, slowServers(delay))
	f.nodes["n1"].SetLeader(false)
	for range messages {
		f.enqueueFor("c1", "1\r\n")
	}
	go f.nodes[node].Serve(f.t.Context(), Assignment{Queue: spool.AccountQueue("c1"), Cause: spool.CauseNew}, func() {})
	f.advance(time.Second)
	if f.countSessions()[node] != 1 {
		f.t.Fatalf("%s does not push it: %v", node, f.countSessions())
	}
	return all[0]
}

func TestAQueueOfADeadNodeIsPushedByAnotherAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		m := startPushOn(f, "n2", 1, time.Minute)
		f.nodes["n2"].crash()
		f.nodes["n1"].SetLeader(true)
		f.advance(3 * time.Second)
		if running := f.countSessions(); running["n1"]+running["n3"] != 1 || m.connections() != 2 {
			t.Fatalf("3 s after the death: %v, %d connections", running, m.connections())
		}
		f.advance(5 * time.Minute)
		f.wantQueued(spool.AccountQueue("c1"), 0)
	}, withSessions(4))
}

// A node without a leader starts no message after 15 s, stops writing after 25 s, and loses its claim after 30 s.
func TestPartitionedNodeStopsBeforeTakeover(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		m := startPushOn(f, "n2", 10, 4*time.Second)
		n2 := f.nodes["n2"]
		n2.loseLeader()
		f.nodes["n1"].SetLeader(true)
		f.advance(28 * time.Second)
		before := len(m.received())
		if before < 3 || before > 5 {
			t.Fatalf("%d messages in 28 s, of which it was in touch for 15", before)
		}
		if m.connections() != 1 {
			t.Fatal("another node pushes the queue already")
		}
		f.advance(10 * time.Second)
		if m.connections() != 2 {
			t.Fatal("no other node has taken over")
		}
		f.advance(time.Minute)
		if got := len(m.received()); got > 10+before {
			t.Fatalf("%d arrived of 10", got)
		}
		f.wantQueued(spool.AccountQueue("c1"), 0)
	}, withSessions(4), func(c *Config) { c.WindowMessages = 1 })
}

// No RPC tracks the session, but both nodes are healthy, so the session must not be disturbed.
func TestANodeThatAnswersKeepsItsQueues(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		m := startPushOn(f, "n2", 5, 20*time.Second)
		f.nodes["n1"].SetLeader(true)
		f.advance(2 * time.Minute)
		if got := m.bodies(); got != "1 1 1 1 1" || m.connections() != 1 {
			t.Fatalf("%q over %d connections", got, m.connections())
		}
	}, withSessions(4))
}

// The claim was committed but its response was lost, so no session holds it.
func TestOrphanedClaimIsReleased(t *testing.T) {
	claim := func(f *fixture, node string) {
		f.t.Helper()
		f.scheduler.Pause(true)
		f.enqueueFor("c1", "1\r\n")
		r, err := f.Claim(f.t.Context(), spool.Claim{Queue: spool.AccountQueue("c1"), Node: node, TTL: 10 * time.Minute, Cause: spool.CauseNew})
		if err != nil || r.Denial != spool.Granted {
			f.t.Fatal(r, err)
		}
		f.scheduler.Pause(false)
		f.login("c1")
		f.advance(5 * time.Second)
	}
	for _, node := range []string{"n1", "n2"} {
		withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
			all := f.addCustomers(1, slowServers(0))
			claim(f.fixture, node)
			f.wantDelivered(all, "1")
		}, withSessions(4))
	}
	withFixture(t, func(t *testing.T, f *fixture) { // a single node
		m := f.serve("192.0.2.1:25", &fakeMX{extensions: allExtensions})
		f.dir.putAccount("c1", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}})
		claim(f, f.scheduler.Self.Node)
		if m.bodies() != "1" {
			t.Fatalf("%q", m.bodies())
		}
	})
}
