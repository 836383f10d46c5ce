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

// fails adds what is owed about one message, a row for each customer.
func (w *world) fails(number int, from mail.Address, customers ...string) {
	w.mu.Lock()
	for _, c := range customers {
		o := owed(func(o *spool.PendingDSN) { o.From, o.Created = from, mail.At(time.Now()) })
		w.seq++
		o.Key = spool.DSNKey{ID: mail.NewID(uint64(number), 0), Queue: spool.QueueName("account/" + c), Seq: w.seq}
		o.To = o.To[:1]
		o.To[0].Address = mail.Address("info@" + c + ".example")
		w.rows = append(w.rows, o)
	}
	w.mu.Unlock()
	w.s.Wake()
}

func (w *world) told(from mail.Address) (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.sent {
		if d.m.Targets[0].To[0].Address == from {
			all = append(all, d.text)
		}
	}
	return all
}

func restrained(t *testing.T, limit int, story func(t *testing.T, w *world)) {
	run(t, func(t *testing.T, w *world) {
		synctest.Wait()
		cfg := w.s.config()
		cfg.PerSender = limit
		w.s.SetConfig(cfg)
		story(t, w)
	})
}

// Whoever forges a sender must not bring him a notification for each customer.
func TestOneMessageMakesOneNotification(t *testing.T) {
	restrained(t, 10, func(t *testing.T, w *world) {
		var customers []string
		for i := range 2*pageRows + 50 {
			customers = append(customers, fmt.Sprintf("c%d", i))
		}
		w.fails(1, "els@example.org", "jansen")
		time.Sleep(gather / 2)
		w.fails(1, "els@example.org", customers...)
		w.fails(2, "piet@example.org", "jansen", "devries")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		els, piet := w.told("els@example.org"), w.told("piet@example.org")
		if len(els) != 1 || len(piet) != 1 || w.Left() != 0 {
			t.Fatalf("els was told %d times, piet %d times, %d rows are left", len(els), len(piet), w.Left())
		}
		for _, c := range append(customers, "jansen") {
			if !strings.Contains(els[0], "Final-Recipient: rfc822;info@"+c+".example\r\n") {
				t.Errorf("%s is not named", c)
			}
		}
		w.fails(1, "els@example.org", "late", "later") // their servers were off
		time.Sleep(30 * time.Minute)
		if n := len(w.told("els@example.org")); n != 1 {
			t.Errorf("told %d times within the hour", n)
		}
		time.Sleep(40 * time.Minute)
		if els = w.told("els@example.org"); len(els) != 2 || !strings.Contains(els[1], "info@later.example") || w.Left() != 0 {
			t.Errorf("told %d times, %d rows are left", len(els), w.Left())
		}
	})
}

func TestASenderGetsSoManyInAnHourAndTheOthersLater(t *testing.T) {
	restrained(t, 3, func(t *testing.T, w *world) {
		for i := range 8 {
			w.fails(i+1, "els@example.org", "jansen")
		}
		w.fails(9, "piet@example.org", "jansen")
		for hour, want := range []int{3, 6, 8} {
			time.Sleep(10 * time.Minute)
			if n := len(w.told("els@example.org")); n != want {
				t.Errorf("hour %d: told %d times, want %d", hour, n, want)
			}
			time.Sleep(52 * time.Minute)
		}
		if len(w.told("piet@example.org")) != 1 || w.Left() != 0 {
			t.Errorf("%d rows are left", w.Left())
		}
		if n := count(t, w.s.m.limited); n != 2 || strings.Count(w.log.String(), "sender=els@example.org limit=3") != 2 {
			t.Errorf("counted %v times, and the log says\n%s", n, w.log.String())
		}
	})
}

// What waits keeps the originals, and the disk is not a stranger's.
func TestOnlySoMuchWaitsForASender(t *testing.T) {
	restrained(t, 1, func(t *testing.T, w *world) {
		for i := range waitingRows + 11 {
			w.fails(i+1, "els@example.org", "jansen")
		}
		time.Sleep(10 * time.Second)
		if told, dropped := w.count(); told != 1 || w.Left() != waitingRows || dropped != 10 {
			t.Errorf("told %d, left %d, dropped %d", told, w.Left(), dropped)
		}
	})
}

// Anna's own letters fail after a stranger's under her name: one that was sent after them, and
// one from before, whose server was off for days and which is therefore read first.
func TestForgeriesDoNotDropALaterRealFailure(t *testing.T) {
	restrained(t, 1, func(t *testing.T, w *world) {
		w.seq = 1
		for i := range waitingRows + 100 {
			w.fails(i+2, "anna@example.org", "forged")
		}
		time.Sleep(10 * time.Second)
		w.fails(5000, "anna@example.org", "new")
		w.fails(1, "anna@example.org", "old")
		w.mu.Lock()
		last := len(w.rows) - 1
		old := w.rows[last]
		old.Key.Seq = 1
		w.rows = append([]spool.PendingDSN{old}, w.rows[:last]...)
		w.mu.Unlock()
		time.Sleep(2 * time.Minute)
		if n := count(t, w.s.m.waived.WithLabelValues(waivedFlood)); n != 101 || w.Left() != waitingRows ||
			strings.Count(w.log.String(), "too many DSNs pending for anna@example.org") != 101 {
			t.Errorf("dropped %v, left %d", n, w.Left())
		}
		w.s.SetConfig(Config{Locale: "en", Parallel: 4}) // no limit: all that waits is told
		time.Sleep(2 * time.Minute)
		told := strings.Join(w.told("anna@example.org"), "")
		for _, c := range []string{"new", "old"} {
			if !strings.Contains(told, "info@"+c+".example") {
				t.Errorf("Anna is not told that her %s letter failed", c)
			}
		}
	})
}

// An attempt that failed is no notification.
func TestAFailureToTellDoesNotCount(t *testing.T) {
	restrained(t, 1, func(t *testing.T, w *world) {
		w.mu.Lock()
		w.enqueue["els@example.org"] = mail.Fail(mail.Unavailable, "no leader")
		w.mu.Unlock()
		w.fails(1, "els@example.org", "jansen", "devries")
		time.Sleep(20 * time.Second)
		w.mu.Lock()
		delete(w.enqueue, "els@example.org")
		w.mu.Unlock()
		time.Sleep(2 * time.Minute)
		if len(w.told("els@example.org")) != 1 || w.Left() != 0 {
			t.Errorf("told %d times, left %d", len(w.sent), w.Left())
		}
	})
}

func TestTheOperatorsNoteIsNotTold(t *testing.T) {
	o := owed(func(o *spool.PendingDSN) {
		o.To = o.To[:1]
		o.To[0].Cause = spool.FailOperator
		o.To[0].Reply = mail.Reply{Code: 554, Status: mail.Status{5, 4, 0}, Text: "returned by the operator: bill not paid"}
	})
	n, err := Compose(o, nil, Options{Hostname: "mx.example.net", Boundary: "x"})
	if err != nil || strings.Contains(string(n.Body), "bill") || !strings.Contains(string(n.Body), "delivery canceled by the administrator") {
		t.Errorf("%v\n%s", err, n.Body)
	}
}

// A sender hears that his message is late. When it fails soon after, he hears that at once, and not in an hour.
func TestNewsOfADelayKeepsNobodyFromHearingOfTheEnd(t *testing.T) {
	restrained(t, 10, func(t *testing.T, w *world) {
		w.fails(1, "els@example.org", "jansen")
		w.mu.Lock()
		w.rows[0].To[0].Action = spool.NotifyDelayed
		w.mu.Unlock()
		time.Sleep(10 * time.Second)
		w.fails(1, "els@example.org", "jansen")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		told := w.told("els@example.org")
		if len(told) != 2 || !strings.Contains(told[0], "Action: delayed") || !strings.Contains(told[1], "Action: failed") {
			t.Errorf("els was told %d times: %q", len(told), told)
		}
	})
}
