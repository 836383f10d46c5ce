package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// Mail is pushed immediately to a reachable server (guarantee B1).
func TestMailIsPushedAtOnce(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		messages := w.SendMail(3)
		w.Sleep(time.Second)
		w.WantDelivered("jansen", messages...)
		if took := w.Server("jansen").Deliveries()[0].At.Sub(messages[0].Acceptances()[0].At); took > 50*time.Millisecond {
			t.Errorf("the first message took %s from its 250 to the customer's server", took)
		}
	})
}

// Mail for an unreachable server stays queued indefinitely, and each sender's mail keeps its order (guarantee B2).
func TestMailIsKeptInOrder(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		var messages []*Message
		rounds := tier.Pick(4, 32, 32)
		for round := range rounds {
			for sender := range 2 {
				size := []int{100_000, smallMessageSize}[(round+sender)%2]
				messages = append(messages, w.NewRegularMessage(sender, size, "jansen"))
			}
			w.must("post", w.Send(messages[2*round:]...))
			w.Sleep(timeOffline / time.Duration(rounds))
		}
		if n := w.QueueLen("account/jansen"); n != int64(len(messages)) {
			t.Fatalf("%d messages are queued after %s", n, timeOffline)
		}
		w.SetOnline("jansen")
		w.Sleep(21 * time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}

// After a brief outage, new mail waits only for a short backoff, unless the customer has logged out (guarantee B30).
func TestNewMailIsPushedSoonAfterABriefOutage(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		var messages []*Message
		for _, loggedOut := range []bool{false, true} {
			w.SetOffline("jansen")
			if loggedOut {
				w.nas.Login("jansen")
				w.nas.Logout("jansen")
			}
			messages = append(messages, w.SendMail(1)...)
			w.SleepUntil(5*time.Minute, "a failed attempt", func() bool { return w.Queue("jansen").Failing })
			w.SetOnline("jansen")
			messages = append(messages, w.SendMail(1)...)
			w.Sleep(31 * time.Second)
			if loggedOut {
				if n := w.QueueLen("account/jansen"); n != 2 {
					t.Fatalf("%d messages are queued for a customer who has logged out, want 2", n)
				}
				w.Sleep(20 * time.Minute)
			}
			w.WantDelivered("jansen", messages...)
		}
	})
}

// Without a login, the queue is retried every 20 minutes (guarantee B3).
func TestTheTimerTriesEveryTwentyMinutes(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(1)
		w.Sleep(2 * time.Hour)
		attempts := w.journal.allAttempts()
		if len(attempts) != 6 {
			t.Errorf("%d attempts in two hours; expected one at once and then one every 20 minutes", len(attempts))
		}
		for i, a := range attempts[1:] {
			if gap := a.start.Sub(attempts[i].start); gap < 20*time.Minute || gap > 20*time.Minute+time.Second {
				t.Errorf("%s between two attempts", gap)
			}
		}
		w.SetOnline("jansen")
		w.Sleep(20*time.Minute + time.Second)
		w.WantDelivered("jansen", messages...)
		if q := w.Queue("jansen"); q.LastCause != spool.CauseTimer {
			t.Errorf("delivery cause = %q, want the timer", q.LastCause)
		}
	})
}

// unschedule deletes the schedule record of an account's queue directly from the state store.
func (w *World) unschedule(name string) {
	w.t.Helper()
	q := w.Queue(name)
	db := w.cluster.Instance().Cluster().StateStore()
	key := append([]byte("s/"), encodeScheduleTime(q.Next)...)
	key = append(key, q.Name...)
	if v, err := db.Get(key); err != nil || v == nil {
		w.Fatalf("queue %s has no row in the schedule, %v", q.Name, err)
	}
	b := db.Begin()
	w.must("delete the row", b.Delete(key))
	w.must("delete the row", b.Commit())
	w.Logf("the schedule row of %s is gone", q.Name)
}

func encodeScheduleTime(at mail.Time) []byte {
	b := make([]byte, 8)
	for i := range b {
		b[i] = byte(at >> (56 - 8*i))
	}
	return b
}

const repairLogMessage = "queues that had mail but no scheduled attempt"

// The watchdog, which runs every five minutes between sweeps, repairs and counts a lost schedule record (guarantee
// B24).
func TestTheWatchdogFindsALostTimer(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.journal.allowError(repairLogMessage)
		w.checker.monitor.disabled = true
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(2)
		w.Sleep(time.Minute)
		w.unschedule("jansen")
		w.SetOnline("jansen")
		w.Sleep(5*time.Minute + time.Second)
		w.WantDelivered("jansen", messages...)
		if n := w.cluster.Metric("delivery_repaired_total"); n != 1 {
			t.Errorf("%v repairs are counted", n)
		}
		if n := w.cluster.Metric("delivery_sweeps_total"); n != 1 {
			t.Errorf("%v sweeps; only that of the start was due", n)
		}
	})
}

// The sweep also repairs a lost schedule record (guarantee B4). The record is deleted after the last watchdog run
// before the sweep.
func TestTheSweepFindsALostTimer(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.journal.allowError(repairLogMessage)
		w.checker.monitor.disabled = true
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(2)
		w.Sleep(time.Until(w.cluster.nodes[0].proc.startedAt.Add(4*time.Hour - 2*time.Minute)))
		w.unschedule("jansen")
		w.SetOnline("jansen")
		w.SleepUntil(5*time.Minute, "the sweep", func() bool { return w.QueueLen("account/jansen") == 0 })
		w.WantDelivered("jansen", messages...)
		if q := w.Queue("jansen"); q.LastCause != spool.CauseSweep {
			t.Errorf("delivery cause = %q, want the sweep", q.LastCause)
		}
		if n, repaired := w.cluster.Metric("delivery_sweeps_total"), w.cluster.Metric("delivery_repaired_total"); n != 2 || repaired != 1 {
			t.Errorf("%v sweeps, %v repairs; want the startup sweep and one sweep with a repair", n, repaired)
		}
	})
}

// A wrong clock has scheduled the next attempt for next week. No schedule record is missing, but the sweep still
// retries the queue (guarantee B4).
func TestTheSweepOverridesAFarFutureTimer(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.checker.monitor.disabled = true
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(2)
		w.Sleep(time.Minute)
		w.postpone("jansen", 7*24*time.Hour)
		w.SetOnline("jansen")
		w.Sleep(time.Hour)
		if n := w.QueueLen("account/jansen"); n != 2 {
			t.Fatalf("%d messages are queued; the scenario was not exercised", n)
		}
		w.Sleep(3*time.Hour + time.Minute)
		w.WantDelivered("jansen", messages...)
		if n := w.cluster.Metric("delivery_swept_total"); n != 1 {
			t.Errorf("%v queues were made due by the sweep", n)
		}
	})
}

// Delivery starts within milliseconds of a login (guarantee B5).
func TestALoginIsFollowedByThePush(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(5)
		w.Sleep(7 * time.Minute)
		w.SetOnline("jansen")
		start := time.Now()
		w.nas.Login("jansen")
		w.Sleep(time.Second)
		w.WantDelivered("jansen", messages...)
		conns := w.Server("jansen").Connections()
		if took := conns[len(conns)-1].start.Sub(start); took > 20*time.Millisecond {
			t.Errorf("%s from the login to the connection", took)
		}
		if n := w.cluster.Metric("delivery_login_first_byte_seconds_count"); n != 1 {
			t.Errorf("%v logins were measured", n)
		}
	})
}

// A second login within 20 minutes triggers nothing and is reported as debounced (guarantee B6). The fast retries of
// the first login continue.
func TestASecondLoginIsDebounced(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(1)
		w.Sleep(3 * time.Minute)
		w.nas.Login("jansen") // too early: the link is still down
		w.Sleep(3 * time.Minute)
		w.nas.Logout("jansen")
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Minute)
		w.WantDelivered("jansen")
		if q := w.Queue("jansen"); q.Debounced != 1 {
			t.Errorf("%d logins are debounced", q.Debounced)
		}
		w.Sleep(20 * time.Minute)
		w.WantDelivered("jansen", messages...)
		if q := w.Queue("jansen"); q.LastCause != spool.CauseFastRetry {
			t.Errorf("delivery cause = %q, want a fast retry", q.LastCause)
		}
		w.SetOffline("jansen")
		more := w.SendMail(1)
		w.Sleep(time.Minute)
		w.nas.Logout("jansen")
		w.SetOnline("jansen")
		w.nas.Login("jansen") // after 20 minutes, a login triggers delivery again
		w.Sleep(time.Second)
		w.WantDelivered("jansen", append(messages, more...)...)
	})
}

func (w *World) presence(name string) directory.Presence {
	w.t.Helper()
	n := w.cluster.Instance().Cluster()
	p, err := n.Directory().Presence(mail.Login(name), n.Now(), n.Settings().Limits.SessionLifetime)
	w.must("read the presence", err)
	return p
}

// A second session and a login from an unexpected address are detected (guarantee B16). A reconnect before the old
// session has ended counts as a duplicate login only if both sessions continue.
func TestADoubleLoginIsNoticed(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccount("pietersen")
		w.nas.Login("jansen")
		first := w.peers.account("jansen").session
		w.nas.Login("jansen")
		if p := w.presence("jansen"); p.DuplicateLogins != 0 {
			t.Errorf("jansen's line came back: %+v", p)
		}
		w.Sleep(directory.ReconnectGrace + time.Second)
		w.must("tell that the first session goes on", w.nas.sendAccounting(statusInterim, "jansen", first, w.Server("jansen").addr))
		p := w.presence("jansen")
		if p.DuplicateLogins != 1 || !strings.Contains(p.LastDuplicateDetail, "another session") {
			t.Errorf("jansen has two sessions: %+v", p)
		}
		w.nas.LoginFrom("pietersen", w.Server("jansen").addr)
		p = w.presence("pietersen")
		if p.DuplicateLogins != 1 || !strings.Contains(p.LastDuplicateDetail, "not with its fixed address") {
			t.Errorf("pietersen has jansen's address: %+v", p)
		}
	})
}

// Guarantee B33.
func TestAnOccupiedAddressIsNotUsed(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		office := w.AddAccount("jansen")
		w.AddAccount("bakker")
		w.AddRemoteMX(senderDomain)
		w.AllowRelay("jansen")
		w.nas.LoginFrom("bakker", office.addr)
		waiting := w.SendMail(1, "info@jansen.example")
		w.Sleep(3*time.Hour + 10*time.Minute)
		if n := len(office.Deliveries()); n != 0 {
			t.Errorf("%d messages were delivered to bakker's line", n)
		}
		outbound := w.NewMessage(smallMessageSize, "anna@"+senderDomain)
		w.must("submit", w.Submit("jansen", outbound))
		if !strings.Contains(outbound.lastReply, "registered to another customer") {
			t.Errorf("relaying from bakker's line: %s", outbound.lastReply)
		}
		w.nas.Logout("bakker")
		w.Sleep(5 * time.Second)
		w.WantDelivered("jansen", waiting...)
		w.must("submit", w.Submit("jansen", outbound))
		if len(outbound.acceptances) != 1 {
			t.Errorf("relaying after the logout: %s", outbound.lastReply)
		}
	})
}

// RADIUS Stop and Accounting-On mark customers offline (guarantee B17).
func TestStopAndAccountingOnMarkCustomersOffline(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		names := []string{"jansen", "pietersen", "devries"}
		for _, name := range names {
			w.AddAccount(name)
			w.nas.Login(name)
		}
		w.Sleep(time.Hour)
		w.nas.Logout("jansen")
		online := func() (out []string) {
			for _, name := range names {
				if w.presence(name).Online {
					out = append(out, name)
				}
			}
			return out
		}
		if got := online(); !slices.Equal(got, []string{"pietersen", "devries"}) {
			t.Errorf("online are %v", got)
		}
		w.nas.Restart()
		if got := online(); got != nil {
			t.Errorf("online after the access server has restarted: %v", got)
		}
		w.Restart()
		w.nas.Login("pietersen")
		if got := online(); !slices.Equal(got, []string{"pietersen"}) {
			t.Errorf("online are %v", got)
		}
	})
}

// A PIX firewall loses messages whose end-of-data marker spans two packets. The node recognizes the PIX, and all
// mail arrives (guarantee B18).
func TestMailPassesAPIX(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen").SetBehavior(Behavior{PIX: true})
		var messages []*Message
		for size := range 300 { // cover every position of the marker across a packet boundary
			messages = append(messages, w.NewMessage(1460-300+size, "jansen"))
		}
		w.must("post", w.Send(messages...))
		w.Sleep(10 * time.Minute)
		w.WantDelivered("jansen", messages...)
		if q := w.Queue("jansen"); !strings.Contains(q.LastBanner, "***") {
			t.Errorf("the banner is %q", q.LastBanner)
		}
	})
}

// A session hangs on a connection that has died silently. When the customer logs in again, delivery does not wait
// for that session to time out.
func TestALoginWhileASessionHangsInADeadConnection(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	for _, stage := range []string{stageGreeting, stageHello, stageMail, stageData, stageBody, stageEndOfData} {
		for _, slow := range []bool{false, true} {
			if stage == stageData && !slow {
				continue // the client uses BDAT instead of DATA
			}
			t.Run(fmt.Sprintf("%s slow=%v", stage, slow), func(t *testing.T) {
				t.Parallel()
				Run(t, func(w *World) {
					s := w.AddAccount("jansen")
					s.SetBehavior(Behavior{HangAt: stage, NoPipelining: slow})
					messages := w.SendMail(3)
					w.Sleep(20 * time.Second)
					w.WantDelivered("jansen")
					s.SetBehavior(Behavior{NoPipelining: slow})
					w.SetOffline("jansen")
					w.Net.BlackholeConns(s.addr) // existing connections do not survive the outage
					w.Sleep(10 * time.Second)
					w.SetOnline("jansen")
					w.nas.Login("jansen")
					w.Sleep(31 * time.Second)
					if stage != stageGreeting && stage != stageHello { // the message that was cut off goes last
						messages = append(messages[1:], messages[0])
					}
					w.WantDelivered("jansen", messages...)
				})
			})
		}
	}
}

// A login does not abort a push that is slow but making progress.
func TestALoginDoesNotBreakASlowPush(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 150 * time.Millisecond, Rate: 1200})
		msg := w.NewMessage(500_000, "jansen")
		w.must("post", w.Send(msg))
		for range 6 {
			w.Sleep(time.Minute)
			w.mustCallAPI("queue retry", func(ctx context.Context, c *client.Client) error {
				_, err := c.RetryQueue(ctx, "account/jansen")
				return err
			})
			w.nas.Login("jansen")
		}
		w.Sleep(5 * time.Minute)
		w.WantDelivered("jansen", msg)
		if n := len(s.Connections()); n != 1 {
			t.Errorf("%d connections were made", n)
		}
	})
}

// The operator removes mail during its push. No message is delivered after its removal has been acknowledged.
func TestRemovingMailDuringItsPush(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.Net.SetLink(s.addr, simnet.Link{Latency: 100 * time.Millisecond, Rate: 4000})
		w.SetOffline("jansen")
		var messages []*Message
		for range 20 {
			messages = append(messages, w.NewMessage(5000, "jansen"))
		}
		w.must("post", w.Send(messages...))
		w.Sleep(time.Minute)
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(6 * time.Second)
		if n := len(s.Deliveries()); n == 0 || n == 20 {
			t.Fatalf("%d messages delivered; want a push in progress", n)
		}
		var ids []mail.ID
		for _, msg := range messages {
			ids = append(ids, msg.Acceptances()[0].ID)
		}
		w.Remove(ids...)
		got := len(s.Deliveries())
		w.Sleep(time.Hour)
		if n := len(s.Deliveries()); n != got {
			t.Errorf("%d messages were delivered after their removal", n-got)
		}
		if n := w.QueueLen("account/jansen"); n != 0 {
			t.Errorf("%d messages are still queued", n)
		}
	})
}

// postpone delays a queue's next attempt by writing directly to the state store.
func (w *World) postpone(name string, delay time.Duration) {
	w.t.Helper()
	q := w.Queue(name)
	db := w.cluster.Instance().Cluster().StateStore()
	b := db.Begin()
	scheduleKey := func(at mail.Time) []byte { return append(append([]byte("s/"), encodeScheduleTime(at)...), q.Name...) }
	w.must("move the row", b.Delete(scheduleKey(q.Next)))
	q.Next = q.Next.Add(delay)
	w.must("move the row", b.Set(scheduleKey(q.Next), []byte{byte(q.Cause)}))
	w.must("move the row", b.Set([]byte("q/"+string(q.Name)), kv.Encode(&q)))
	w.must("move the row", b.Commit())
	w.Logf("the timer of %s is set to %s", q.Name, formatSimTime(q.Next.Std()))
}
