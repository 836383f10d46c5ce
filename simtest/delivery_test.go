package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/node/config"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/tier"
)

// The connection breaks after the server has stored a message but before it replies. The node resends the message
// and counts a possible duplicate.
func TestAPossibleDuplicateIsCounted(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		s.SetBehavior(Behavior{NoPipelining: true, DropAt: stageStored})
		msg := w.SendMail(1)[0]
		w.Sleep(time.Second)
		s.SetBehavior(Behavior{NoPipelining: true})
		w.Sleep(21 * time.Minute)
		w.WantDelivered("jansen", msg, msg)
		if n := w.cluster.Metric("delivery_duplicates_possible_total"); n != 1 {
			t.Errorf("%v messages are counted that may be there twice", n)
		}
	})
}

// A server that greylists receives its mail at the next scheduled retry.
func TestAServerThatGreylistsGetsItsMail(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen").SetBehavior(Behavior{Greylist: 5 * time.Minute})
		messages := w.SendMail(3)
		w.Sleep(4 * time.Minute)
		w.WantDelivered("jansen")
		w.Sleep(2 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// A message that makes the server drop the connection does not block the rest of the queue.
func TestOnePoisonedMessageDoesNotBlockTheOthers(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(5)
		s.setPoisonMessage(messages[1].Number)
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Hour)
		got := s.MessageNumbers()
		if len(got) != 4 || w.QueueLen("account/jansen") != 1 {
			t.Errorf("delivered messages %v, %d still queued", got, w.QueueLen("account/jansen"))
		}
		s.setPoisonMessage(0)
		w.Sleep(81 * time.Minute) // the delay after the third lost reply
		if n := w.QueueLen("account/jansen"); n != 0 {
			t.Errorf("%d messages are still queued", n)
		}
	})
}

// A large message takes most of an hour over a modem link, and no timeout aborts it.
func TestALargeMessagePassesASlowLine(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	for _, behavior := range []Behavior{{}, {NoPipelining: true}} {
		t.Run(fmt.Sprintf("slow=%v", behavior.NoPipelining), func(t *testing.T) {
			t.Parallel()
			Run(t, func(w *World) {
				s := w.AddAccount("jansen")
				s.SetBehavior(behavior)
				w.Net.SetLink(s.addr, simnet.Link{Latency: 150 * time.Millisecond, Rate: 1200}) // 9600 bit/s
				msg := w.NewMessage(3_000_000, "jansen")
				w.must("post", w.Send(msg))
				if !msg.IsAccepted() {
					t.Fatalf("the message was not accepted: %s", msg.LastReply())
				}
				w.Sleep(55 * time.Minute)
				w.WantDelivered("jansen", msg)
			})
		})
	}
}

// One connection drains a queue at line speed regardless of latency (guarantee B21). The link has 1 Mbit/s and a
// round-trip time of 200 ms.
func TestDrainRateIsLimitedByBandwidthNotLatency(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		const rate = 125_000
		w.Net.SetLink(s.addr, simnet.Link{Latency: 100 * time.Millisecond, Rate: rate})
		first := w.NewMessage(4096, "jansen") // the very first message is sent alone and waits for its replies
		w.must("post", w.Send(first))
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", first)
		w.SetOffline("jansen")
		var messages []*Message
		bytes := 0
		for range 400 {
			msg := w.NewMessage(4096, "jansen")
			bytes += len(msg.Data)
			messages = append(messages, msg)
		}
		w.must("post", w.Send(messages...))
		w.SetOnline("jansen")
		start := time.Now()
		w.nas.Login("jansen")
		w.SleepUntil(time.Minute, "the queue is empty", func() bool { return len(s.Deliveries()) == 1+len(messages) })
		took := time.Since(start)
		bytes += len(messages) * strings.Index(string(s.Deliveries()[1].Data), "Received: ") // the summary header
		if utilization := float64(bytes) / rate / took.Seconds(); utilization < 0.9 {
			t.Errorf("%d bytes took %s: %.0f %% of the line", bytes, took, 100*utilization)
		}
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", append([]*Message{first}, messages...)...)
	})
}

// A node that crashes during a push resumes it after the restart, without waiting for the dead session's claim to
// expire.
func TestAPushResumesAfterAPowerFailure(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 20 * time.Millisecond, Rate: 5000})
		w.SetOffline("jansen")
		var messages []*Message
		for range 10 {
			messages = append(messages, w.NewMessage(5000, "jansen"))
		}
		w.must("post", w.Send(messages...))
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(3 * time.Second)
		if n := len(s.Deliveries()); n == 0 || n == len(messages) {
			t.Fatalf("%d messages delivered; want a push in progress", n)
		}
		w.Restart()
		w.Sleep(30 * time.Second)
		if n := w.QueueLen("account/jansen"); n != 0 {
			t.Errorf("%d messages are still queued 30 seconds after the restart", n)
		}
	})
}

// Two domains of one account have separate routes. Each server receives its mail, even while the other is offline.
func TestTwoRoutesOfOneAccount(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		other := w.AddRemoteMX("shop.example")
		w.mustCallAPI("domain add shop.example", func(ctx context.Context, c *client.Client) error {
			_, err := c.AddDomain(ctx, wire.Domain{Name: "shop.example", Login: "jansen", Route: other.addr.String()})
			return err
		})
		w.SetOffline("jansen")
		msg := w.NewMessage(smallMessageSize, "info@jansen.example", "sales@shop.example")
		w.must("post", w.Send(msg))
		w.Sleep(time.Minute)
		if got := other.MessageNumbers(); len(got) != 1 || got[0] != msg.Number {
			t.Errorf("the shop's server got %v", got)
		}
		w.WantDelivered("jansen")
		w.SetOnline("jansen")
		w.Sleep(21 * time.Minute)
		w.WantDelivered("jansen", msg)
	})
}

// After an outage, many customers log in within seconds. All receive their mail promptly, and the session limit is
// never exceeded (guarantee B22).
func TestALoginStormIsServed(t *testing.T) {
	t.Parallel()
	const sessions = 10
	customers := orUnderRace(tier.Pick(40, 120, 120), 40)
	RunWith(t, 1, func(c *config.Config) {
		c.Delivery.Sessions = sessions
		c.Delivery.SessionsPerNetwork = 0
	}, func(w *World) {
		peak := 0
		for i := range customers {
			name := fmt.Sprintf("c%d", i)
			s := w.AddAccount(name)
			w.Net.SetLink(s.addr, simnet.Link{Latency: 100 * time.Millisecond, Rate: 4000})
			w.SetOffline(name)
			w.SendMail(1, name)
		}
		w.Sleep(30 * time.Minute)
		start := time.Now()
		for i := range customers {
			name := fmt.Sprintf("c%d", i)
			w.SetOnline(name)
			w.nas.Login(name)
		}
		w.SleepUntil(2*time.Minute, "all have their mail", func() bool {
			peak = max(peak, w.cluster.nodes[0].proc.machine.OpenConns())
			for i := range customers {
				if len(w.Server(fmt.Sprintf("c%d", i)).Deliveries()) == 0 {
					return false
				}
			}
			return true
		})
		if peak > sessions {
			t.Errorf("%d connections at one time", peak)
		}
		t.Logf("%d customers after %s", customers, time.Since(start))
	})
}

// A held queue keeps its mail until the hold expires, and is then delivered automatically.
func TestAHoldExpiresAutomatically(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		until := time.Now().Add(3 * time.Hour)
		w.mustCallAPI("queue hold", func(ctx context.Context, c *client.Client) error {
			return c.HoldQueue(ctx, "account/jansen", wire.QueueHold{Reason: "a story", Until: until})
		})
		messages := w.SendMail(2)
		w.nas.Login("jansen")
		w.Sleep(time.Until(until) - time.Minute)
		w.WantDelivered("jansen")
		w.Sleep(2 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// A global suspension lasts overnight and across a restart. Delivery continues once the operator resumes it.
func TestASuspensionIsResumed(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.checker.monitor.disabled = true
		w.AddAccount("jansen")
		w.mustCallAPI("delivery suspend", func(ctx context.Context, c *client.Client) error {
			return c.Suspend(ctx, wire.Suspension{Scope: "all", Reason: "a story"})
		})
		messages := w.SendMail(2)
		w.nas.Login("jansen")
		w.Sleep(8 * time.Hour)
		w.WantDelivered("jansen")
		w.Restart()
		w.Sleep(time.Hour)
		w.WantDelivered("jansen")
		w.mustCallAPI("delivery resume", func(ctx context.Context, c *client.Client) error { return c.Resume(ctx, "all") })
		w.Sleep(21 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// A session time limit shorter than the time to connect does not cause endless retries to an offline server. Once
// the server is online, every session makes progress.
func TestAShortSessionLimit(t *testing.T) {
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) { c.Delivery.SessionLimit = time.Second }, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 900 * time.Millisecond, Rate: 3000})
		w.SetOffline("jansen")
		messages := w.SendMail(20)
		w.Sleep(time.Hour)
		if n := len(w.journal.allAttempts()); n > 4 {
			t.Errorf("%d attempts in an hour", n)
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(10 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// A removed message can be requeued, even after a power failure. It is delivered immediately, although a session
// has just started and may already have passed its position in the queue.
func TestRemovedMailCanBeRequeued(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(3)
		id := messages[1].Acceptances()[0].ID
		w.Remove(id)
		w.Restart()
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Requeue(id)
		w.Sleep(time.Second)
		got := w.Server("jansen").MessageNumbers()
		slices.Sort(got)
		if !slices.Equal(got, []int{1, 2, 3}) {
			t.Errorf("delivered messages %v, want [1 2 3]", got)
		}
	})
}

// A removal waits for a message in transit, even if the transfer outlasts the claim TTL. If the wait is too long,
// the operator gets an error.
func TestARemovalWaitsForALargeMessageOnASlowLine(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) { c.Delivery.ClaimTTL = 30 * time.Second }, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 300 * time.Millisecond, Rate: 4000})
		w.SetOffline("jansen")
		msg := w.NewMessage(400_000, "jansen") // takes 100 seconds to send
		w.must("post", w.Send(msg))
		w.Sleep(time.Minute)
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		for range 4 {
			w.Sleep(5 * time.Second)
			if err := w.TryRemove(msg.Acceptances()[0].ID); err == nil {
				break // Check verifies that it is not delivered after this point
			}
		}
		w.Sleep(3 * time.Minute)
	})
}
