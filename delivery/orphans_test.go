package delivery

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// pushedBy lets a node push the queue of c1, to a server that takes its time for each
// message.
func pushedBy(w *town, node string, messages int, each time.Duration) *mx {
	w.t.Helper()
	all := w.customers(1, slowServers(each))
	w.nodes["n1"].Lead(false)
	for range messages {
		w.mail("c1", "1\r\n")
	}
	go w.nodes[node].Serve(w.t.Context(), Assignment{Queue: spool.AccountQueue("c1"), Cause: spool.CauseNew}, func() {})
	w.pass(time.Second)
	if w.running()[node] != 1 {
		w.t.Fatalf("%s does not push it: %v", node, w.running())
	}
	return all[0]
}

func TestAQueueOfADeadNodeIsPushedByAnotherAtOnce(t *testing.T) {
	cityStory(t, 3, func(t *testing.T, w *town) {
		m := pushedBy(w, "n2", 1, time.Minute)
		w.nodes["n2"].die()
		w.nodes["n1"].Lead(true)
		w.pass(3 * time.Second)
		if now := w.running(); now["n1"]+now["n3"] != 1 || m.connections() != 2 {
			t.Fatalf("3 s after the death: %v, %d connections", now, m.connections())
		}
		w.pass(5 * time.Minute)
		w.left(spool.AccountQueue("c1"), 0)
	}, few(4))
}

// It begins no message after 15 s, writes nothing after 25 s, and loses its claim after 30.
func TestASilentNodeGivesUpBeforeItsQueueIsAnothers(t *testing.T) {
	cityStory(t, 2, func(t *testing.T, w *town) {
		m := pushedBy(w, "n2", 10, 4*time.Second)
		n2 := w.nodes["n2"]
		n2.lose()
		w.nodes["n1"].Lead(true)
		w.pass(28 * time.Second)
		before := len(m.got())
		if before < 3 || before > 5 {
			t.Fatalf("%d messages in 28 s, of which it was in touch for 15", before)
		}
		if m.connections() != 1 {
			t.Fatal("another node pushes the queue already")
		}
		w.pass(10 * time.Second)
		if m.connections() != 2 {
			t.Fatal("no other node has taken over")
		}
		w.pass(time.Minute)
		if got := len(m.got()); got > 10+before {
			t.Fatalf("%d arrived of 10", got)
		}
		w.left(spool.AccountQueue("c1"), 0)
	}, few(4), func(c *Config) { c.WindowMessages = 1 })
}

// Only calls are cut, and both nodes are well: the one that pushes is not disturbed.
func TestANodeThatAnswersKeepsItsQueues(t *testing.T) {
	cityStory(t, 2, func(t *testing.T, w *town) {
		m := pushedBy(w, "n2", 5, 20*time.Second)
		w.nodes["n1"].Lead(true)
		w.pass(2 * time.Minute)
		if got := m.bodies(); got != "1 1 1 1 1" || m.connections() != 1 {
			t.Fatalf("%q over %d connections", got, m.connections())
		}
	}, few(4))
}

// The answer to a claim did not come, and the claim stands: nobody has the queue.
func TestAClaimThatNobodyHasIsEnded(t *testing.T) {
	claim := func(w *world, node string) {
		w.t.Helper()
		w.pusher.Pause(true)
		w.mail("c1", "1\r\n")
		r, err := w.Claim(w.t.Context(), spool.Claim{Queue: spool.AccountQueue("c1"), Node: node, TTL: 10 * time.Minute, Cause: spool.CauseNew})
		if err != nil || r.Denial != spool.Granted {
			w.t.Fatal(r, err)
		}
		w.pusher.Pause(false)
		w.login("c1")
		w.pass(5 * time.Second)
	}
	for _, node := range []string{"n1", "n2"} {
		cityStory(t, 2, func(t *testing.T, w *town) {
			all := w.customers(1, slowServers(0))
			claim(w.world, node)
			w.delivered(all, "1")
		}, few(4))
	}
	story(t, func(t *testing.T, w *world) { // a node that is alone
		m := w.serve("192.0.2.1:25", &mx{offers: allOffers})
		w.dir.put("c1", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}})
		claim(w, w.pusher.Self.Node)
		if m.bodies() != "1" {
			t.Fatalf("%q", m.bodies())
		}
	})
}
