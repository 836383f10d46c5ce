package simtest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/tier"
)

// The power fails repeatedly at random points, including during startup, and some unsynced data is lost. Every
// accepted message is still delivered or queued, and every duplicate is explained (guarantee B23).
func TestAPowerFailureLosesNoMail(t *testing.T) {
	for _, seed := range seeds(powerFailureSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			RunWith(t, seed, nil, func(w *World) {
				rng := w.random.stream("story")
				w.AddAccount("jansen")
				w.AddAccountWith("pietersen", func(account *wire.Account) { account.Quota = 1 << 20 })
				w.Net.SetLink(w.Server("pietersen").addr, simnet.Link{Latency: 100 * time.Millisecond, Rate: 20_000})
				w.SetOffline("jansen")
				for round := range 4 {
					w.CrashAfter(1 + rng.IntN(150))
					var wg sync.WaitGroup
					for range 4 {
						var messages []*Message
						for range 10 {
							to := [][]string{{"jansen"}, {"pietersen"}, {"jansen", "pietersen"}, {"jansen@" + providerDomain}}[rng.IntN(4)]
							messages = append(messages, w.NewMessage(300+rng.IntN(6000), to...))
						}
						wg.Add(1)
						w.Go(func() { defer wg.Done(); w.Send(messages...) })
					}
					if round%2 == 1 {
						w.SetOnline("jansen")
						w.nas.TryLogin("jansen", w.Server("jansen").addr)
					}
					w.Sleep(time.Duration(rng.IntN(5000)) * time.Millisecond)
					w.Restart()
					if rng.IntN(3) == 0 { // crash again during startup
						w.cluster.nodes[0].Crash()
						w.CrashAfter(1 + rng.IntN(30))
						w.Start()
						w.Restart()
					}
					wg.Wait()
					if round%2 == 1 {
						w.SetOffline("jansen")
					}
				}
				w.SetOnline("jansen")
				w.Sleep(time.Minute)
				w.checker.Check()
				w.WaitDrained(time.Hour)
			})
		})
	}
}

// A large message is split into chunks before it is committed. If the power fails partway, the sender gets no 250
// reply and the stored chunks are eventually deleted.
func TestAPowerFailureAmidALargeMessage(t *testing.T) {
	tier.LongUnderRace(t)
	for _, seed := range seeds(orUnderRace(tier.Pick[uint64](1, 4, 4), 1)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			RunWith(t, seed, nil, func(w *World) {
				rng := w.random.stream("story")
				w.AddAccount("jansen")
				w.SetOffline("jansen")
				var wg sync.WaitGroup
				messages := []*Message{w.NewMessage(2_000_000, "jansen"), w.NewMessage(700_000, "jansen")}
				w.CrashAfter(20 + rng.IntN(120))
				for _, msg := range messages {
					wg.Add(1)
					w.Go(func() { defer wg.Done(); w.Send(msg) })
				}
				w.Sleep(10 * time.Second)
				w.Restart()
				wg.Wait()
				w.checker.Check()
				w.SetOnline("jansen")
				w.WaitDrained(30 * time.Minute)
				w.Sleep(2 * time.Hour)
				if n := w.countBodyRecords(); n != 0 {
					t.Errorf("%d rows of bodies are left of messages that are gone", n)
				}
			})
		})
	}
}

// countBodyRecords returns the number of records for message bodies and their chunks.
func (w *World) countBodyRecords() int {
	w.t.Helper()
	n := 0
	for _, prefix := range []string{"b/", "B/", "g/"} {
		var err error
		for range w.cluster.Instance().Cluster().StateStore().Scan([]byte(prefix), []byte(prefix[:1]+"0"), &err) {
			n++
		}
		w.must("read the bodies", err)
	}
	return n
}

// SIGTERM during a push causes neither loss nor duplicates, because the message in transit is allowed to finish.
func TestAStopAmidAPushLosesNothing(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 50 * time.Millisecond, Rate: 5000})
		w.SetOffline("jansen")
		var messages []*Message
		for i := range 30 {
			messages = append(messages, w.NewRegularMessage(i%3, 4000, "jansen"))
		}
		w.must("post", w.Send(messages...))
		w.Sleep(time.Minute)
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(7 * time.Second)
		start := time.Now()
		w.Stop()
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("the stop took %s", took)
		}
		if n := len(s.Deliveries()); n == 0 || n == len(messages) {
			t.Fatalf("%d messages delivered; want a push in progress", n)
		}
		w.Sleep(time.Minute)
		w.Start()
		w.WaitDrained(21 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// A sender that vanishes during DATA leaves no records or open connections behind.
func TestASenderThatVanishesLeavesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		c, err := w.dial()
		w.must("dial", err)
		for _, line := range []string{"MAIL FROM:<m99@world.example>", "RCPT TO:<a@jansen.example>", "DATA"} {
			if reply, err := c.command(line); err != nil || !reply.isPositive() {
				t.Fatalf("%s: %v, %v", line, reply, err)
			}
		}
		for range 20 {
			c.conn.Write(make([]byte, 100_000))
		}
		w.Net.SetBlackhole(senderAddr, true)
		w.Sleep(3 * time.Hour)
		if n := w.countBodyRecords(); n != 0 || w.QueueLen("account/jansen") != 0 {
			t.Errorf("%d rows of bodies, %d messages", n, w.QueueLen("account/jansen"))
		}
		if n := w.cluster.nodes[0].proc.machine.OpenConns(); n != 0 {
			t.Errorf("%d connections are open", n)
		}
		w.Net.SetBlackhole(senderAddr, false)
		c.conn.Close()
	})
}
