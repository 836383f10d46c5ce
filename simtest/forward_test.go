package simtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// TestForwardWorld sends mail from all kinds of senders through forwards and groups, whose destinations accept it,
// reject it, defer it until it expires, or are full. Meanwhile the node crashes.
func TestForwardWorld(t *testing.T) {
	tier.NoRace(t)
	for _, s := range worldSeeds(tier.Seeds[uint64](1, 3, 40)) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			RunWith(t, s, forwardConfig(s), forwardScenario)
		})
	}
}

// TestForwardClusterWorld is like TestForwardWorld, but with three nodes and changes of leader.
func TestForwardClusterWorld(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for _, s := range worldSeeds(tier.Seeds[uint64](1, 1, 8)) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			t.Parallel()
			RunCluster(t, 3, s, forwardConfig(s), forwardScenario)
		})
	}
}

func forwardScenario(w *World) {
	newForwardSimulation(w).runForwards(3)
	inv := w.checker.takeInventory()
	for _, msg := range w.ledger.all() {
		for _, a := range msg.Acceptances() {
			for _, rcpt := range a.To {
				for _, c := range w.checker.forwards[rcpt] {
					w.countFault("a copy is %s", inv.outcomeOf(msg, rcpt, c))
				}
			}
		}
	}
	w.t.Log(w.Summary())
	w.t.Log(w.Coverage())
}

// A DSN that is evicted from its sender's backlog is never sent, so the forwarder gets the message.
func TestEvictedDSNsReturnForwardedMail(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	const backlog, evicted = 1000, 5
	RunWith(t, 3, forwardConfig(3), func(w *World) {
		newForwardSimulation(w)
		var messages []*Message
		for range w.Config.Bounce.PerSender + backlog + evicted {
			msg := w.NewMessage(smallMessageSize, atSchool("dirk"))
			msg.From = frequentSender
			messages = append(messages, msg)
		}
		for batch := range slices.Chunk(messages, 50) {
			w.must("send", w.Send(batch...))
		}
		w.WaitDrained(10 * time.Minute)
		if n := w.QueueLen("mailbox/dirk_school.example"); n != 2*evicted {
			w.Errorf("the mailbox has %d messages, want %d returned ones and their reports", n, evicted)
		}
		w.Config.Bounce.PerSender = backlog
		w.flushDSNs()
		w.WaitDrained(10 * time.Minute)
	})
}
