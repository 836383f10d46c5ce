package delivery

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"

	"pgregory.net/rapid"
)

func TestLeastLoadedNodeIsChosen(t *testing.T) {
	for _, c := range []struct {
		nodes []nodeLoad
		want  int
	}{
		{nil, -1},
		{[]nodeLoad{{"a", 10, 0, true, false, nil}, {"b", 10, 0, true, false, nil}}, 0},    // the leader wins a tie
		{[]nodeLoad{{"a", 10, 1, true, false, nil}, {"b", 10, 0, true, false, nil}}, 1},    // the lower load
		{[]nodeLoad{{"a", 10, 0, true, false, nil}, {"b", 200, 0, true, false, nil}}, 1},   // the larger of two idle nodes
		{[]nodeLoad{{"a", 10, 5, true, false, nil}, {"b", 200, 120, true, false, nil}}, 0}, // relative to the limit: 0.6 and 0.605
		{[]nodeLoad{{"a", 10, 10, true, false, nil}, {"b", 10, 9, false, false, nil}}, -1}, // one is full and the other unusable
		{[]nodeLoad{{"a", 10, 12, true, false, nil}, {"b", 10, 9, true, false, nil}}, 1},   // over a limit that was lowered
		{[]nodeLoad{{"a", 0, 0, true, false, nil}, {"b", 1, 0, true, false, nil}}, 1},      // a node without slots
		{[]nodeLoad{{"a", 1, 0, false, false, nil}, {"b", 1, 1, true, false, nil}, {"c", 2, 1, true, false, nil}}, 2},
		{[]nodeLoad{{"a", 1, 0, true, true, nil}, {"b", 1, 1, true, false, nil}}, 0}, // local mail can still be delivered
	} {
		if got := chooseNode(c.nodes, &queueHistory{}, spool.CauseNew); got != c.want {
			t.Errorf("%v: %d, want %d", c.nodes, got, c.want)
		}
	}
}

// The test fills all slots one by one. Every counted slot must have a node, no node may exceed its limit, and the
// relative loads must stay balanced to within one session.
func TestSlotsAreFilledEvenly(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := make([]nodeLoad, rapid.IntRange(1, 5).Draw(t, "nodes"))
		running := 0
		for i := range nodes {
			nodes[i] = nodeLoad{limit: rapid.IntRange(0, 20).Draw(t, "limit"), running: rapid.IntRange(0, 25).Draw(t, "running"), usable: rapid.Bool().Draw(t, "usable")}
			running += nodes[i].running
		}
		total := clusterSlots(nodes, running)
		for range total - running {
			i := chooseNode(nodes, &queueHistory{}, spool.CauseNew)
			if i < 0 {
				t.Fatalf("%d slots, but no node for the next session: %v", total, nodes)
			}
			for _, n := range nodes {
				if n.usable && n.running < n.limit && (n.running+1)*nodes[i].limit < (nodes[i].running+1)*n.limit {
					t.Fatalf("%v was chosen, but %v is less loaded", nodes[i], n)
				}
			}
			if nodes[i].running++; nodes[i].running > nodes[i].limit || !nodes[i].usable {
				t.Fatal(nodes[i])
			}
		}
		if i := chooseNode(nodes, &queueHistory{}, spool.CauseNew); i >= 0 {
			t.Fatalf("more than %d slots: %v", total, nodes)
		}
	})
}

func TestFullNodeRejectsAssignment(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		f.addCustomers(2, slowServers(time.Minute))
		n1, n2 := f.nodes["n1"], f.nodes["n2"]
		n1.SetLeader(false)
		f.enqueueFor("c1", "1\r\n")
		f.enqueueFor("c2", "1\r\n")
		go n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c1"), Cause: spool.CauseNew}, func() {})
		f.advance(time.Second)
		if _, err := n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c2")}, func() {}); mail.KindOf(err) != mail.Limit {
			t.Fatal(err)
		}
		// n1 did not assign the session that fills n2, but must still account for it.
		n1.Pause(true)
		f.advance(time.Second)
		n1.SetLeader(true)
		n1.Pause(false)
		f.enqueueFor("c1", "2\r\n")
		f.advance(5 * time.Minute)
		f.wantQueued(spool.AccountQueue("c1"), 0)
		f.wantQueued(spool.AccountQueue("c2"), 0)
		n2.crash()
		if _, err := n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c2")}, func() {}); mail.KindOf(err) != mail.Unavailable {
			t.Fatal(err)
		}
	}, withSessions(1))
}

// A node refuses sessions although it advertises capacity. Other nodes take them, and it gets its share again after
// it recovers.
func TestANodeThatRefusesIsAvoidedForAMomentOnly(t *testing.T) {
	tier.LongUnderRace(t)
	withCluster(t, 2, func(t *testing.T, f *clusterFixture) {
		all := f.addCustomers(12, slowServers(time.Second))
		n2 := f.nodes["n2"]
		n2.fakeAccepting.Store(true)
		n2.Pause(true)
		for i := range all {
			f.enqueueFor(string(customerLogin(i)), "1\r\n")
		}
		f.advanceAndSample(20*time.Second, 100*time.Millisecond)
		f.wantDelivered(all, "1")
		if f.claims["n2"] != 0 || f.peakSessions["n1"] != 2 {
			t.Fatal(f.claims, f.peakSessions)
		}
		n2.Pause(false)
		f.advance(10 * time.Second)
		for i := range all {
			f.enqueueFor(string(customerLogin(i)), "2\r\n")
		}
		f.advanceAndSample(20*time.Second, 100*time.Millisecond)
		f.wantDelivered(all, "1 2")
		if f.claims["n2"] < 5 {
			t.Fatal(f.claims)
		}
	}, withSessions(2))
}

func TestLeadDoesNotBlockAndAMomentaryLossIsNotMissed(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, f *clusterFixture) {
		p := f.nodes["n1"]
		p.cancel()
		<-p.done
		for range 1000 { // the scheduler loop is not running
			p.SetLeader(true)
			p.SetLeader(false)
			p.SetLeader(true)
		}
		all := f.addCustomers(1, slowServers(0))
		f.enqueueFor("c1", "1\r\n")
		p.run()
		f.advance(time.Second)
		f.wantDelivered(all, "1")
	})
}
