package delivery

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func withSessions(sessions int) func(*Config) {
	return func(c *Config) { c.Sessions, c.StopTimeout = sessions, 0 }
}

func slowServers(d time.Duration) func(int) *fakeMX {
	return func(int) *fakeMX { return &fakeMX{extensions: allExtensions, onData: acceptAfter(d)} }
}

func TestTheLeaderGivesSessionsToAllNodes(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(30, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Second)
		if running := f.countSessions(); running["n1"] != 4 || running["n2"] != 4 || running["n3"] != 4 {
			t.Fatalf("sessions running: %v", running)
		}
		f.advanceAndSample(5*time.Minute, 10*time.Second)
		f.wantDelivered(servers, "1")
		for node, limit := range map[string]int{"n1": 4, "n2": 4, "n3": 4, "all": 12} {
			if f.peakSessions[node] != limit {
				t.Errorf("%s: %d sessions at a time, want %d", node, f.peakSessions[node], limit)
			}
		}
	}, withSessions(4))
}

func TestANetworkSeesOneLimitForAllNodes(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(20, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advanceAndSample(11*time.Minute, 10*time.Second)
		f.wantDelivered(servers, "1")
		if f.peakSessions["all"] != 2 {
			t.Fatalf("%d sessions to one network at a time, want 2", f.peakSessions["all"])
		}
	}, withSessions(4), func(c *Config) { c.SessionsPerNetwork = 2 })
}

func TestAFollowerPlansNothing(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		f.nodes["n1"].SetLeader(false)
		servers := f.addCustomers(2, slowServers(0))
		f.enqueueFor("c1", "1\r\n")
		f.enqueueFor("c2", "1\r\n")
		f.advance(time.Hour)
		if running := f.countSessions(); len(running) != 0 || servers[0].connections()+servers[1].connections() != 0 {
			t.Fatalf("pushed without a leader: %v", running)
		}
		if n := f.nodes["n2"].metric("delivery_waiting"); n != 0 {
			t.Fatal(n, "queues are on a follower's list")
		}
		f.nodes["n2"].SetLeader(true)
		f.nodes["n2"].SetLeader(true)
		f.advance(time.Second)
		f.wantDelivered(servers, "1")
	})
}

// Every node receives a queue's effects, and the node with the session acts on them.
func TestFollowerSessionIsNotifiedOfNewMailAndStops(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(2, func(int) *fakeMX { return &fakeMX{extensions: allExtensions, onData: acceptAfter(time.Second)} })
		f.enqueueFor("c1", "1\r\n") // n1 wins the tie and gets this session
		f.enqueueFor("c2", "1\r\n")
		f.advance(500 * time.Millisecond)
		if running := f.countSessions(); running["n1"] != 1 || running["n2"] != 1 {
			t.Fatal(running)
		}
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "2\r\n")
		}
		f.advance(10 * time.Second)
		f.wantDelivered(servers, "1 2")
		for i, m := range servers {
			if m.connections() != 1 {
				t.Errorf("customer %d: %d connections for mail that came during a session", i+1, m.connections())
			}
		}
		f.enqueueFor("c1", "3\r\n")
		f.enqueueFor("c2", "3\r\n")
		f.advance(500 * time.Millisecond)
		var late []spool.Item
		for i := range servers {
			id := f.enqueueFor(string(customerLogin(i)), "late\r\n")
			late = append(late, spool.Item{Queue: spool.AccountQueue(customerLogin(i)), ID: id})
		}
		for range 100 { // as cluster.Node.Act does
			got := f.act(spool.Act{Action: spool.ActRemove, Items: late, By: "op"})
			if late = got.Busy; len(late) == 0 {
				break
			}
			f.advance(100 * time.Millisecond)
		}
		f.advance(time.Minute)
		if len(late) != 0 {
			t.Fatal("sessions did not stop for an operator:", late)
		}
		for i, m := range servers {
			if got := m.bodies(); got != "1 2 3" && got != "1 2 3 late" || len(f.messages(spool.AccountQueue(customerLogin(i)))) != 0 {
				t.Errorf("customer %d got %q", i+1, got)
			}
		}
	})
}

func TestQueuesOfANodeThatMayBeAliveWaitForTheirClaimsOnly(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(12, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Second)
		if running := f.countSessions(); running["n1"] != 3 || running["n2"] != 3 {
			t.Fatal(running)
		}
		f.nodes["n2"].crash()
		f.nodes["n2"].dead.Store(false) // the other node cannot detect the crash
		f.advanceAndSample(9*time.Minute, 10*time.Second)
		if running := f.countSessions(); running["n1"] != 0 || running["n2"] != 3 {
			t.Fatalf("after 9 minutes: %v; the claims of the dead node last ten", running)
		}
		if f.peakSessions["n1"] != 3 || f.peakSessions["all"] != 6 {
			t.Fatalf("peak sessions do not match the delivery slots: %v", f.peakSessions)
		}
		f.advanceAndSample(3*time.Minute, 10*time.Second)
		for i, m := range servers {
			if got := m.bodies(); got != "1" && got != "1 1" { // a duplicate if the node crashed before recording the reply
				t.Errorf("customer %d got %q", i+1, got)
			}
			f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
		}
	}, withSessions(3))
}

func TestANodeThatCannotBeReachedGetsNothing(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(8, slowServers(time.Second))
		f.nodes["n2"].partition()
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(10 * time.Second)
		f.wantDelivered(servers, "1")
		if f.claims["n1"] != 8 || f.claims["n2"] != 0 {
			t.Fatalf("claims: %v", f.claims)
		}
	}, withSessions(4))
}

func TestTheLeaderChangesWhileSessionsRun(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(40, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		leader := []string{"n1", "n2", "n3"}
		for i := range 9 { // sometimes with a brief gap between leaders
			f.advanceAndSample(25*time.Second, 5*time.Second)
			f.nodes[leader[i%3]].SetLeader(false)
			f.advance([]time.Duration{0, time.Second, 0}[i%3])
			f.nodes[leader[(i+1)%3]].SetLeader(true)
		}
		f.advanceAndSample(15*time.Minute, 10*time.Second)
		f.wantDelivered(servers, "1")
		for node, limit := range map[string]int{"n1": 4, "n2": 4, "n3": 4, "all": 12} {
			if f.peakSessions[node] > limit {
				t.Errorf("%s: %d sessions at a time, at most %d are allowed", node, f.peakSessions[node], limit)
			}
		}
	}, withSessions(4))
}

// The new leader derives the sessions that its predecessor assigned from the replicated state alone.
func TestANewLeaderCountsTheSessionsOfOthers(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(9, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Second)
		f.nodes["n1"].SetLeader(false)
		f.nodes["n2"].SetLeader(true)
		f.advanceAndSample(10*time.Minute, 5*time.Second)
		f.wantDelivered(servers, "1")
		if f.peakSessions["all"] != 3 {
			t.Fatalf("%d sessions to one network at a time, want 3: %v", f.peakSessions["all"], f.peakSessions)
		}
	}, withSessions(4), func(c *Config) { c.SessionsPerNetwork = 3 })
}

// After the leader crashes, the other nodes immediately take over its queues as well as the waiting ones.
func TestTheLeaderDies(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(30, slowServers(time.Minute))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Second)
		f.nodes["n1"].crash()
		f.advance(3 * time.Second)
		f.nodes["n3"].SetLeader(true)
		f.advanceAndSample(5*time.Minute, 10*time.Second)
		got := 0
		for _, m := range servers {
			if m.bodies() == "1" {
				got++
			}
		}
		if got < 26 {
			t.Fatalf("%d of 30 customers were served within 5 minutes", got)
		}
		f.advanceAndSample(8*time.Minute, 10*time.Second)
		for i := range servers {
			f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
		}
		if f.peakSessions["n2"] > 4 || f.peakSessions["n3"] > 4 {
			t.Fatal(f.peakSessions)
		}
	}, withSessions(4))
}

// An RPC fails while both nodes keep running. The slot must be freed soon after the session's claim is released,
// and not before.
func TestLostRPCKeepsTheSlot(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(3, slowServers(time.Minute))
		f.enqueueFor("c1", "1\r\n")
		f.advance(time.Second)
		f.enqueueFor("c2", "1\r\n")
		f.advance(time.Second)
		if running := f.countSessions(); running["n1"] != 1 || running["n2"] != 1 {
			t.Fatal(running)
		}
		n2 := f.nodes["n2"]
		close(n2.disconnected) // break only the RPCs
		n2.disconnected = make(chan struct{})
		f.enqueueFor("c3", "1\r\n")
		f.advance(30 * time.Second)
		if running := f.countSessions(); running["n1"] != 1 || running["n2"] != 1 {
			t.Fatalf("with one place each: %v", running)
		}
		f.advance(35 * time.Second) // both sessions have ended
		if running := f.countSessions(); running["n1"]+running["n2"] != 1 {
			t.Fatalf("the last queue did not get its turn: %v", running)
		}
		f.advance(2 * time.Minute)
		f.wantDelivered(servers, "1")
	}, withSessions(1))
}

func TestAStormOverThreeNodesStaysBounded(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(200, slowServers(100*time.Millisecond))
		for _, m := range f.nodes {
			m.Pause(true)
		}
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		for _, m := range f.nodes {
			m.Pause(false)
		}
		for i := range servers {
			f.login(string(customerLogin(i)))
		}
		f.advanceAndSample(10*time.Second, 50*time.Millisecond)
		f.wantDelivered(servers, "1")
		for node, limit := range map[string]int{"n1": 5, "n2": 5, "n3": 5, "all": 15} {
			if f.peakSessions[node] > limit {
				t.Errorf("%s: %d sessions at a time, at most %d are allowed", node, f.peakSessions[node], limit)
			}
		}
		if f.claims["n2"] < 40 || f.claims["n3"] < 40 {
			t.Errorf("the load is not shared: %v", f.claims)
		}
	}, withSessions(5))
}

func TestAPausedNodeGetsNoSessions(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(6, slowServers(time.Second))
		f.nodes["n2"].Pause(true)
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Minute)
		f.wantDelivered(servers, "1")
		if f.claims["n2"] != 0 {
			t.Fatal(f.claims)
		}
	}, withSessions(2))
}

// A node restarts during its sessions. It releases their claims itself, and the leader detects this in the queue
// records.
func TestANodeIsRestarted(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(4, slowServers(10*time.Second))
		for i := range servers {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advance(time.Second)
		n2 := f.nodes["n2"]
		n2.crash()
		f.advance(time.Second)
		n2.disconnected = make(chan struct{})
		n2.partitioned.Store(false)
		n2.run()
		f.advance(time.Minute)
		for i := range servers {
			f.wantQueued(spool.AccountQueue(customerLogin(i)), 0)
		}
		for i := range servers { // the interrupted queues may have gone to the other node, so add more mail
			f.enqueueFor(string(customerLogin(i)), "2\r\n")
		}
		f.advance(time.Minute)
		if f.claims["n2"] < 3 {
			t.Fatalf("the node got nothing after its restart: %v", f.claims)
		}
	}, withSessions(2))
}

func TestAnAssignmentForAQueueThatIsPushedAlreadyWaitsForItsEnd(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		servers := f.addCustomers(1, slowServers(time.Minute))
		f.nodes["n1"].SetLeader(false)
		f.enqueueFor("c1", "1\r\n")
		n2, a := f.nodes["n2"], Assignment{Queue: spool.AccountQueue("c1"), Cause: spool.CauseNew}
		ends := make(chan time.Duration, 2)
		start := time.Now()
		for range 2 {
			go func() {
				claimed := false
				if _, err := n2.Serve(t.Context(), a, func() { claimed = true }); err != nil || !claimed {
					t.Error(claimed, err)
				}
				ends <- time.Since(start)
			}()
			f.advance(10 * time.Second)
		}
		if first, second := <-ends, <-ends; first != second || first < time.Minute {
			t.Fatal(first, second)
		}
		f.wantDelivered(servers, "1")
		if f.claims["n2"] != 1 {
			t.Fatal(f.claims)
		}
		if _, err := f.nodes["n1"].Serve(t.Context(), a, func() {}); err != nil { // the queue is empty now
			t.Fatal(err)
		}
		f.nodes["n1"].SetLeader(true)
		f.advance(time.Second)
		if _, err := f.nodes["n1"].Serve(t.Context(), a, func() {}); mail.KindOf(err) != mail.Conflict {
			t.Fatal("a leader took a session from another one:", err)
		}
	})
}
