package bounce

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// addFailure adds a pending DSN for each customer, all for the same message.
func (f *fixture) addFailure(number int, from mail.Address, customers ...string) {
	f.mu.Lock()
	for _, c := range customers {
		dsn := pendingDSN(func(dsn *spool.PendingDSN) { dsn.From, dsn.Created = from, mail.At(time.Now()) })
		f.seq++
		dsn.Key = spool.DSNKey{ID: mail.NewID(uint64(number), 0), Queue: spool.QueueName("account/" + c), Seq: f.seq}
		dsn.Body = dsn.Key.ID
		dsn.To = dsn.To[:1]
		dsn.To[0].Address = mail.Address("info@" + c + ".example")
		f.pending = append(f.pending, dsn)
	}
	f.mu.Unlock()
	f.server.Wake()
}

func (f *fixture) sentTo(from mail.Address) (bodies []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.sent {
		if d.cmd.Targets[0].To[0].Address == from {
			bodies = append(bodies, d.body)
		}
	}
	return bodies
}

func withRateLimit(t *testing.T, limit int, fn func(t *testing.T, f *fixture)) {
	withFixture(t, func(t *testing.T, f *fixture) {
		synctest.Wait()
		cfg := f.server.Config()
		cfg.PerSender = limit
		f.server.SetConfig(cfg)
		fn(t, f)
	})
}

// A forged sender must not get a separate DSN for each customer.
func TestOneMessageMakesOneNotification(t *testing.T) {
	withRateLimit(t, 10, func(t *testing.T, f *fixture) {
		var customers []string
		for i := range 2*pageSize + 50 {
			customers = append(customers, fmt.Sprintf("c%d", i))
		}
		f.addFailure(1, "els@example.org", "jansen")
		time.Sleep(coalesceDelay / 2)
		f.addFailure(1, "els@example.org", customers...)
		f.addFailure(2, "piet@example.org", "jansen", "devries")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		els, piet := f.sentTo("els@example.org"), f.sentTo("piet@example.org")
		if len(els) != 1 || len(piet) != 1 || f.NumPending() != 0 {
			t.Fatalf("els was notified %d times, piet %d times; %d DSNs are still pending", len(els), len(piet), f.NumPending())
		}
		for _, c := range append(customers, "jansen") {
			if !strings.Contains(els[0], "Final-Recipient: rfc822;info@"+c+".example\r\n") {
				t.Errorf("%s is not named", c)
			}
		}
		f.addFailure(1, "els@example.org", "late", "later") // these customers' servers were offline
		time.Sleep(30 * time.Minute)
		if n := len(f.sentTo("els@example.org")); n != 1 {
			t.Errorf("%d DSNs sent within the hour, want 1", n)
		}
		time.Sleep(40 * time.Minute)
		if els = f.sentTo("els@example.org"); len(els) != 2 || !strings.Contains(els[1], "info@later.example") || f.NumPending() != 0 {
			t.Errorf("%d DSNs sent, %d pending", len(els), f.NumPending())
		}
	})
}

func TestExcessDSNsWaitForNextHour(t *testing.T) {
	withRateLimit(t, 3, func(t *testing.T, f *fixture) {
		for i := range 8 {
			f.addFailure(i+1, "els@example.org", "jansen")
		}
		f.addFailure(9, "piet@example.org", "jansen")
		for hour, want := range []int{3, 6, 8} {
			time.Sleep(10 * time.Minute)
			if n := len(f.sentTo("els@example.org")); n != want {
				t.Errorf("hour %d: %d DSNs sent, want %d", hour, n, want)
			}
			time.Sleep(52 * time.Minute)
		}
		if len(f.sentTo("piet@example.org")) != 1 || f.NumPending() != 0 {
			t.Errorf("%d rows are left", f.NumPending())
		}
		if n := counterValue(t, f.server.metrics.limited); n != 2 || strings.Count(f.log.String(), "sender=els@example.org limit=3") != 2 {
			t.Errorf("counted %v times, and the log says\n%s", n, f.log.String())
		}
	})
}

// Pending DSNs retain their original messages, so an external sender could otherwise fill the disk.
func TestPendingDSNsPerSenderAreBounded(t *testing.T) {
	withRateLimit(t, 1, func(t *testing.T, f *fixture) {
		for i := range maxPendingPerSender + 11 {
			f.addFailure(i+1, "els@example.org", "jansen")
		}
		time.Sleep(10 * time.Second)
		if sent, dropped := f.counts(); sent != 1 || f.NumPending() != maxPendingPerSender || dropped != 10 {
			t.Errorf("%d DSNs sent, %d pending, %d dropped", sent, f.NumPending(), dropped)
		}
	})
}

// Two real messages from Anna fail after a flood of forgeries in her name. One was sent after the flood. The other
// was sent earlier, to a server that was offline for days, so the scan reads it first.
func TestForgeriesDoNotDropALaterRealFailure(t *testing.T) {
	withRateLimit(t, 1, func(t *testing.T, f *fixture) {
		f.seq = 1
		for i := range maxPendingPerSender + 100 {
			f.addFailure(i+2, "anna@example.org", "forged")
		}
		time.Sleep(10 * time.Second)
		f.addFailure(5000, "anna@example.org", "new")
		f.addFailure(1, "anna@example.org", "old")
		f.mu.Lock()
		last := len(f.pending) - 1
		old := f.pending[last]
		old.Key.Seq = 1
		f.pending = append([]spool.PendingDSN{old}, f.pending[:last]...)
		f.mu.Unlock()
		time.Sleep(2 * time.Minute)
		if n := counterValue(t, f.server.metrics.discarded.WithLabelValues(discardFlood)); n != 101 || f.NumPending() != maxPendingPerSender ||
			strings.Count(f.log.String(), "too many DSNs pending for anna@example.org") != 101 {
			t.Errorf("dropped %v, left %d", n, f.NumPending())
		}
		f.server.SetConfig(Config{Locale: "en", Parallel: 4}) // remove the limit to send all waiting DSNs
		time.Sleep(2 * time.Minute)
		sent := strings.Join(f.sentTo("anna@example.org"), "")
		for _, c := range []string{"new", "old"} {
			if !strings.Contains(sent, "info@"+c+".example") {
				t.Errorf("Anna is not notified that her %s message failed", c)
			}
		}
	})
}

func TestFailedSendDoesNotCountTowardLimit(t *testing.T) {
	withRateLimit(t, 1, func(t *testing.T, f *fixture) {
		f.mu.Lock()
		f.enqueueErr["els@example.org"] = mail.Fail(mail.Unavailable, "no leader")
		f.mu.Unlock()
		f.addFailure(1, "els@example.org", "jansen", "devries")
		time.Sleep(20 * time.Second)
		f.mu.Lock()
		delete(f.enqueueErr, "els@example.org")
		f.mu.Unlock()
		time.Sleep(2 * time.Minute)
		if len(f.sentTo("els@example.org")) != 1 || f.NumPending() != 0 {
			t.Errorf("%d DSNs sent, %d pending", len(f.sent), f.NumPending())
		}
	})
}

func TestNoDSNIsDiscardedWhileMailIsDeferred(t *testing.T) {
	withRateLimit(t, 1, func(t *testing.T, f *fixture) {
		synctest.Wait()
		f.mu.Lock()
		f.enqueueErr["*"] = mail.Fail(mail.Unavailable, "system maintenance in progress")
		f.enqueueErr["els@example.org"] = f.enqueueErr["*"]
		f.mu.Unlock()
		for id := range 3 {
			f.addFailure(id+1, "els@example.org", "jansen")
			f.mu.Lock()
			f.pending[id].To[0].Action = spool.NotifyDelayed
			f.mu.Unlock()
		}
		time.Sleep(time.Hour)
		if n := f.NumPending(); n != 3 {
			t.Errorf("%d of 3 DSNs are pending", n)
		}
		f.mu.Lock()
		clear(f.enqueueErr)
		f.mu.Unlock()
		time.Sleep(time.Minute)
		if len(f.sentTo("els@example.org")) == 0 {
			t.Error("no DSN was sent afterward")
		}
	})
}

func TestOperatorReasonIsRedacted(t *testing.T) {
	dsn := pendingDSN(func(dsn *spool.PendingDSN) {
		dsn.To = dsn.To[:1]
		dsn.To[0].Cause = spool.FailOperator
		dsn.To[0].Reply = mail.Reply{Code: 554, Status: mail.Status{5, 4, 0}, Text: "returned by the operator: bill not paid"}
	})
	n, err := Compose(dsn, nil, Options{Hostname: "mx.example.net", Boundary: "x"})
	if err != nil || strings.Contains(string(n.Body), "bill") || !strings.Contains(string(n.Body), "delivery canceled by the administrator") {
		t.Errorf("%v\n%s", err, n.Body)
	}
}

// A bounce shortly after a delay warning for the same message is sent immediately, not an hour later.
func TestDelayWarningDoesNotDelayBounce(t *testing.T) {
	withRateLimit(t, 10, func(t *testing.T, f *fixture) {
		f.addFailure(1, "els@example.org", "jansen")
		f.mu.Lock()
		f.pending[0].To[0].Action = spool.NotifyDelayed
		f.mu.Unlock()
		time.Sleep(10 * time.Second)
		f.addFailure(1, "els@example.org", "jansen")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		sent := f.sentTo("els@example.org")
		if len(sent) != 2 || !strings.Contains(sent[0], "Action: delayed") || !strings.Contains(sent[1], "Action: failed") {
			t.Errorf("els was notified %d times: %q", len(sent), sent)
		}
	})
}

// The success DSN does not count toward the limit for bounces.
func TestCustomersAreLimitedOnlyPerSender(t *testing.T) {
	withRateLimit(t, 2, func(t *testing.T, f *fixture) {
		for i, action := range []spool.NotifyAction{spool.NotifyDelivered, spool.NotifyFailed, spool.NotifyFailed, spool.NotifyFailed} {
			dsn := pendingDSN(func(dsn *spool.PendingDSN) {
				dsn.Key.Seq = uint64(i + 1)
				dsn.From = "els@example.org"
				dsn.Authenticated = true
				dsn.To = []spool.DSNRecipient{{Address: "team@jansen.example", Action: action}}
			})
			f.mu.Lock()
			f.pending = append(f.pending, dsn)
			f.mu.Unlock()
			f.server.Wake()
			time.Sleep(10 * time.Second)
		}
		sent := f.sentTo("els@example.org")
		if len(sent) != 3 || f.NumPending() != 1 || !strings.Contains(sent[0], "Action: delivered\r\nStatus: 2.0.0\r\n") {
			t.Errorf("%d DSNs are pending after %q", f.NumPending(), sent)
		}
	})
}

func TestCopiesShareABounceButNotTheSuccessDSN(t *testing.T) {
	withRateLimit(t, 30, func(t *testing.T, f *fixture) {
		f.mu.Lock()
		for i := range pageSize + 2 {
			f.pending = append(f.pending, pendingDSN(func(dsn *spool.PendingDSN) {
				dsn.Key.ID += mail.ID(i)
				dsn.Key.Seq = uint64(i + 1)
				dsn.From = "els@example.org"
				dsn.To = []spool.DSNRecipient{{Address: "member@home.example", Action: spool.NotifyFailed}}
			}))
		}
		f.pending[1].To[0] = spool.DSNRecipient{Address: "team@jansen.example", Action: spool.NotifyDelivered}
		f.mu.Unlock()
		f.server.Wake()
		time.Sleep(10 * time.Second)
		sent := f.sentTo("els@example.org")
		if len(sent) != 2 || f.NumPending() != 0 {
			t.Fatalf("%d DSNs were sent, and %d are pending", len(sent), f.NumPending())
		}
		for _, text := range sent {
			if strings.Contains(text, "Action: delivered") == strings.Contains(text, "member@") {
				t.Errorf("want either the success or the members in\n%s", text)
			}
		}
	})
}
