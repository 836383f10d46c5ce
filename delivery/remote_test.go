package delivery

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"

	"pgregory.net/rapid"
)

func TestTheNodeWithTheMostRoomForItsSizeIsChosen(t *testing.T) {
	for _, c := range []struct {
		nodes []load
		want  int
	}{
		{nil, -1},
		{[]load{{"a", 10, 0, true}, {"b", 10, 0, true}}, 0},    // the leader among equals
		{[]load{{"a", 10, 1, true}, {"b", 10, 0, true}}, 1},    //
		{[]load{{"a", 10, 0, true}, {"b", 200, 0, true}}, 1},   // the larger one of two empty ones
		{[]load{{"a", 10, 5, true}, {"b", 200, 120, true}}, 0}, // relative to the limit: 0.6 and 0.605
		{[]load{{"a", 10, 10, true}, {"b", 10, 9, false}}, -1}, // full, and not usable
		{[]load{{"a", 10, 12, true}, {"b", 10, 9, true}}, 1},   // above its limit, since that was lowered
		{[]load{{"a", 0, 0, true}, {"b", 1, 0, true}}, 1},      // no places at all
		{[]load{{"a", 1, 0, false}, {"b", 1, 1, true}, {"c", 2, 1, true}}, 2},
	} {
		if got := choose(c.nodes); got != c.want {
			t.Errorf("%v: %d, want %d", c.nodes, got, c.want)
		}
	}
}

// Filling all places one by one: there is a node for each place that is counted, none
// gets more than its limit, and the shares stay within one session of each other.
func TestPlacesAreFilledEvenly(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := make([]load, rapid.IntRange(1, 5).Draw(t, "nodes"))
		running := 0
		for i := range nodes {
			nodes[i] = load{limit: rapid.IntRange(0, 20).Draw(t, "limit"), running: rapid.IntRange(0, 25).Draw(t, "running"), usable: rapid.Bool().Draw(t, "usable")}
			running += nodes[i].running
		}
		total := places(nodes, running)
		for range total - running {
			i := choose(nodes)
			if i < 0 {
				t.Fatalf("%d places, and no node for the next one: %v", total, nodes)
			}
			for _, n := range nodes {
				if n.usable && n.running < n.limit && (n.running+1)*nodes[i].limit < (nodes[i].running+1)*n.limit {
					t.Fatalf("%v got it, and %v has more room", nodes[i], n)
				}
			}
			if nodes[i].running++; nodes[i].running > nodes[i].limit || !nodes[i].usable {
				t.Fatal(nodes[i])
			}
		}
		if i := choose(nodes); i >= 0 {
			t.Fatalf("more than %d places: %v", total, nodes)
		}
	})
}

func TestANodeRefusesWhatItHasNoPlaceFor(t *testing.T) {
	cityStory(t, 2, func(t *testing.T, w *town) {
		w.customers(2, slowServers(time.Minute))
		n1, n2 := w.nodes["n1"], w.nodes["n2"]
		n1.Lead(false)
		w.mail("c1", "1\r\n")
		w.mail("c2", "1\r\n")
		go n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c1"), Cause: spool.CauseNew}, func() {})
		w.pass(time.Second)
		if _, err := n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c2")}, func() {}); mail.KindOf(err) != mail.Limit {
			t.Fatal(err)
		}
		// n1 does not know that n2 is full, and does not lose count of it.
		n1.Pause(true)
		w.pass(time.Second)
		n1.Lead(true)
		n1.Pause(false)
		w.mail("c1", "2\r\n")
		w.pass(5 * time.Minute)
		w.left(spool.AccountQueue("c1"), 0)
		w.left(spool.AccountQueue("c2"), 0)
		n2.die()
		if _, err := n2.Serve(t.Context(), Assignment{Queue: spool.AccountQueue("c2")}, func() {}); mail.KindOf(err) != mail.Unavailable {
			t.Fatal(err)
		}
	}, few(1))
}

// Refusals by a node that says it can: others serve, and it gets its share again.
func TestANodeThatRefusesIsAvoidedForAMomentOnly(t *testing.T) {
	tier.LongUnderRace(t)
	cityStory(t, 2, func(t *testing.T, w *town) {
		all := w.customers(12, slowServers(time.Second))
		n2 := w.nodes["n2"]
		n2.lies.Store(true)
		n2.Pause(true)
		for i := range all {
			w.mail(string(customer(i)), "1\r\n")
		}
		w.watch(20*time.Second, 100*time.Millisecond)
		w.delivered(all, "1")
		if w.claims["n2"] != 0 || w.most["n1"] != 2 {
			t.Fatal(w.claims, w.most)
		}
		n2.Pause(false)
		w.pass(10 * time.Second)
		for i := range all {
			w.mail(string(customer(i)), "2\r\n")
		}
		w.watch(20*time.Second, 100*time.Millisecond)
		w.delivered(all, "1 2")
		if w.claims["n2"] < 5 {
			t.Fatal(w.claims)
		}
	}, few(2))
}

func TestLeadDoesNotBlockAndAMomentaryLossIsNotMissed(t *testing.T) {
	cityStory(t, 1, func(t *testing.T, w *town) {
		p := w.nodes["n1"]
		p.cancel()
		<-p.ended
		for range 1000 { // nobody listens
			p.Lead(true)
			p.Lead(false)
			p.Lead(true)
		}
		all := w.customers(1, slowServers(0))
		w.mail("c1", "1\r\n")
		p.run()
		w.pass(time.Second)
		w.delivered(all, "1")
	})
}
