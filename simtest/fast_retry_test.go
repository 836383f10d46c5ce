package simtest

import (
	"fmt"
	"testing"
	"time"

	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// A server that is ready T seconds after the login has its mail within 2T + 10 seconds (guarantee B31), whether it
// refuses connections until then or its packets are dropped.
func TestALateServerGetsItsMailSoon(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		login := time.Now().Add(time.Minute)
		ready, sent := map[string]time.Duration{}, map[string][]*Message{}
		for i, seconds := range []int{1, 6, 11, 16, 21, 36, 76, 156, 316, 600} {
			for _, drops := range []bool{false, true} {
				name := fmt.Sprintf("late%d%t", i, drops)
				s := w.AddAccount(name)
				w.Net.SetRefusing(s.addr, !drops)
				w.Net.SetBlackhole(s.addr, drops)
				delay := time.Duration(seconds) * time.Second
				ready[name], sent[name] = delay, w.SendMail(1, name)
				w.Go(func() {
					if w.SleepUnlessDone(time.Until(login.Add(delay))) {
						w.Net.SetRefusing(s.addr, false)
						w.Net.SetBlackhole(s.addr, false)
					}
				})
			}
		}
		w.Sleep(time.Until(login))
		for name := range sent {
			w.nas.Login(name)
		}
		w.Sleep(21 * time.Minute)
		for name, messages := range sent {
			w.WantDelivered(name, messages...)
			if took := w.Server(name).Deliveries()[0].At.Sub(login); took > 2*ready[name]+10*time.Second {
				t.Errorf("%s was ready after %s and got its mail after %s", name, ready[name], took)
			}
		}
	})
}

func TestAServerWithARateLimitGetsMailAtAboutThatRate(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen").SetBehavior(Behavior{MaxPerMinute: 5})
		w.SetOffline("jansen")
		messages := w.SendMail(55)
		w.Sleep(time.Minute)
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(13 * time.Minute)
		if got := w.Server("jansen").MessageNumbers(); len(got) != len(messages) || w.QueueLen("account/jansen") != 0 {
			t.Errorf("jansen has messages %v", got) // in any order, because deferred mail goes last
		}
	})
}

func TestAFlappingLineGetsOneSeriesOfFastRetries(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.SetRefusing("jansen", true)
		w.SendMail(1)
		for range 110 {
			w.Sleep(3 * time.Second)
			w.nas.Login("jansen")
			w.Sleep(7 * time.Second)
			w.nas.Logout("jansen")
		}
		if n := len(w.journal.allAttempts()); n != 9 {
			t.Errorf("%d attempts; want one for the new mail, one for the first login and seven fast retries", n)
		}
	})
}

// Fast retries neither bounce a message nor offer it again once the server has answered it or may have received it.
func TestFastRetriesLeaveAnsweredMailToTheRegularSchedule(t *testing.T) {
	t.Parallel()
	for name, behavior := range map[string]Behavior{
		"rejected":    {Replies: map[string]string{stageEndOfData: "554 5.7.1 message content rejected as spam"}},
		"deferred":    {Replies: map[string]string{stageRcpt: "451 4.7.1 greylisted"}},
		"unconfirmed": {DropAt: stageEndOfData},
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, func(w *World) {
				s := w.AddAccount("jansen")
				w.AddRemoteMX(senderDomain)
				s.SetBehavior(behavior)
				w.SetRefusing("jansen", true)
				w.SendMail(1)
				w.nas.Login("jansen")
				w.Sleep(10 * time.Second)
				w.SetRefusing("jansen", false)
				w.Sleep(19 * time.Minute)
				want := 1
				if name == "deferred" {
					want += 3 // early retries, five minutes apart
				}
				if queued, conns := w.QueueLen("account/jansen"), len(s.Connections()); queued != 1 || conns != want {
					t.Fatalf("%d messages are queued after %d connections; want 1 after %d", queued, conns, want)
				}
				w.Sleep(2 * time.Minute)
				q := w.Queue("jansen")
				isRegular := name != "deferred" || q.LastCause == spool.CauseTimer
				if len(s.Connections()) <= want || q.Messages != 1 || q.LastSuccess != 0 || !isRegular {
					t.Errorf("after the retry interval, there were %d connections and the queue is %+v", len(s.Connections()), q)
				}
			})
		})
	}
}

// A dead route keeps a series going. A message that another route rejects still bounces after one retry interval.
func TestRejectedMailBouncesDuringALongSeries(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddRemoteMX(senderDomain)
		office, cloud := w.addSplitAccount()
		rejects := Behavior{Replies: map[string]string{stageEndOfData: "554 5.7.1 message content rejected as spam"}}
		office.SetBehavior(rejects)
		w.SetRefusing("jansen", true)
		w.Net.SetRefusing(cloud.addr, true)
		w.SendMail(1, "anna@jansen.example", "bob@jansen.example")
		w.SendMail(1, "anna@jansen.example")
		w.nas.Login("jansen")
		w.Sleep(10 * time.Second)
		w.SetRefusing("jansen", false)
		w.Sleep(time.Minute)
		office.SetBehavior(Behavior{})
		w.SendMail(1, "anna@jansen.example")
		w.Sleep(time.Minute)
		office.SetBehavior(rejects)
		w.Sleep(17 * time.Minute)
		if n := w.QueueLen("account/jansen"); n != 2 {
			t.Fatalf("%d messages are queued before the interval has passed, want 2", n)
		}
		w.Sleep(4 * time.Minute)
		if q := w.Queue("jansen"); q.Messages != 1 || q.LastCause != spool.CauseFastRetry {
			t.Errorf("after the interval, the queue is %+v", q)
		}
	})
}
