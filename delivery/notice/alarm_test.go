package notice

import (
	"bytes"
	"context"
	"io"
	"iter"
	"log/slog"
	"net/mail"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/delivery/mailgen"
	ours "bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// troubles are those of a spool in memory, and the letters about them.
type troubles struct {
	mu      sync.Mutex // held by the test, except while time passes
	log     bytes.Buffer
	unread  bool // nobody gets the operator's mail
	empty   bool // nothing waits
	all     map[spool.QueueName]*spool.DeliveryProblem
	letters []string
	about   [][]spool.QueueName
	down    error
}

func (w *troubles) Problems(*error) iter.Seq[spool.DeliveryProblem] {
	return func(yield func(spool.DeliveryProblem) bool) {
		for _, q := range []spool.QueueName{"account/jansen", "out/a.example", "out/b.example"} {
			w.mu.Lock()
			t := w.all[q]
			w.mu.Unlock()
			if t != nil && !yield(*t) {
				return
			}
		}
	}
}

func (w *troubles) Queue(q spool.QueueName) (spool.Queue, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.empty {
		return spool.Queue{Name: q}, true, nil
	}
	return spool.Queue{Name: q, Messages: 1}, true, nil
}

func (w *troubles) tell(_ context.Context, t spool.NotifyProblems, body []byte) (spool.EnqueueResult, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.down != nil {
		return spool.EnqueueResult{}, w.down
	}
	for _, q := range t.Queues {
		w.all[q].NotifiedAt = 1
	}
	w.letters, w.about = append(w.letters, string(body)), append(w.about, t.Queues)
	return spool.EnqueueResult{}, nil
}

// passes lets time go by, in which the alarm is at work.
func (w *troubles) passes(d time.Duration) {
	w.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
}

func alarmed(t *testing.T, locale mailgen.Locale, tell func(w *troubles)) {
	synctest.Test(t, func(t *testing.T) {
		w := &troubles{all: map[spool.QueueName]*spool.DeliveryProblem{}}
		a := NewAlarm(AlarmDeps{Hostname: "mx.example.net", Spool: w, Tell: w.tell, Now: func() ours.Time { return ours.At(time.Now()) }, Log: slog.New(slog.NewTextHandler(&w.log, nil)),
			People: func(operator ours.Address, q spool.QueueName) People {
				p := People{Locale: locale, To: []spool.Target{{Queue: "out/provider.example", To: []ours.Recipient{{Address: operator}}}}}
				if w.unread {
					p.To = nil
				}
				if q == "account/jansen" {
					p.To = append(p.To, spool.Target{Queue: "out/elsewhere.example", To: []ours.Recipient{{Address: "jansen@elsewhere.example"}}})
				}
				return p
			}})
		a.SetOperator("noc@provider.example")
		ctx, cancel := context.WithCancel(t.Context())
		go a.Run(ctx)
		w.mu.Lock()
		defer w.mu.Unlock()
		tell(w)
		cancel()
		synctest.Wait()
	})
}

func (w *troubles) begins(q spool.QueueName, about replyclass.Class) {
	w.all[q] = &spool.DeliveryProblem{Queue: q, Since: ours.At(time.Now()), Rejection: spool.Rejection{Category: uint8(about), Remote: "mail.jansen.example:25",
		Reply: ours.Reply{Code: 554, Status: ours.Status{5, 7, 1}, Text: "Relay access denied\r\nBcc: everybody@example.org"}}}
}

// A route leads to a wrong server for an hour: one letter, to those who can mend it.
func TestPeopleAreToldOfAServerThatTakesNothing(t *testing.T) {
	for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch, "fy"} {
		alarmed(t, l, func(w *troubles) {
			w.begins("account/jansen", replyclass.RelayDenied)
			w.passes(alarmAfter - time.Minute)
			if len(w.letters) != 0 {
				t.Fatal("told at once")
			}
			w.down = ours.Fail(ours.Unavailable, "no leader")
			w.passes(5 * time.Minute)
			w.down = nil
			w.passes(3 * time.Hour)
			if len(w.letters) != 1 {
				t.Fatal(len(w.letters), "letters")
			}
			m, err := mail.ReadMessage(strings.NewReader(w.letters[0]))
			if err != nil {
				t.Fatal(err)
			}
			if h := m.Header; h.Get("To") != "<noc@provider.example>" || h.Get("Cc") != "<jansen@elsewhere.example>" || h.Get("Bcc") != "" || h.Get("Auto-Submitted") != "auto-generated" {
				t.Fatal(h)
			}
			text, _ := io.ReadAll(m.Body)
			t.Logf("%s\n%s", w.letters[0], text)
			for _, want := range []string{"jansen", "554 5.7.1 Relay access denied", "mail.jansen.example:25", map[mailgen.Locale]string{mailgen.Dutch: "domein"}[l]} {
				if !strings.Contains(string(text), want) {
					t.Errorf("the letter does not say %q:\n%s", want, text)
				}
			}
		})
	}
}

// All mail to the world waits for one smarthost: the operator gets one letter, not one for
// each domain.
func TestASmarthostThatRefusesAllMakesOneLetter(t *testing.T) {
	alarmed(t, mailgen.English, func(w *troubles) {
		w.begins("out/a.example", replyclass.AuthRequired)
		w.begins("out/b.example", replyclass.AuthRequired)
		w.passes(3 * time.Hour)
		if len(w.letters) != 1 || len(w.about[0]) != 2 || strings.Contains(w.letters[0], "Cc:") {
			t.Fatal(w.about, w.letters)
		}
	})
}

// An operator has taken out what waited: people hear of the server when more mail waits for it.
func TestNobodyIsToldThatNothingWaits(t *testing.T) {
	alarmed(t, mailgen.English, func(w *troubles) {
		w.begins("account/jansen", replyclass.RelayDenied)
		w.empty = true
		w.passes(3 * time.Hour)
		if len(w.letters) != 0 {
			t.Fatal(w.letters)
		}
		w.empty = false
		w.passes(5 * time.Minute)
		if len(w.letters) != 1 {
			t.Fatal(len(w.letters), "letters")
		}
	})
}

// Whatever a server can be in trouble for has its sentence, in both languages.
func TestEachTroubleHasItsAdvice(t *testing.T) {
	for about := replyclass.AuthRequired; about.String() != ""; about++ {
		for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
			if sentences[l]["trouble-"+about.String()] == "" {
				t.Errorf("%s has no sentence about %s", l, about)
			}
		}
	}
}

// The operator's address is in no mailbox: the customer gets his letter, and the log tells it.
func TestAnOperatorWithoutAMailboxIsToldInTheLog(t *testing.T) {
	for _, unread := range []bool{false, true} {
		alarmed(t, mailgen.English, func(w *troubles) {
			w.unread = unread
			w.begins("account/jansen", replyclass.RelayDenied)
			w.passes(time.Hour)
			if said := strings.Contains(w.log.String(), "smtpd.postmaster not notified"); len(w.letters) != 1 || said != unread {
				t.Errorf("unread %v: %d letters; the log:\n%s", unread, len(w.letters), &w.log)
			}
		})
	}
}
