package notice

import (
	"bytes"
	"context"
	"io"
	"iter"
	"log/slog"
	"net/mail"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/delivery/mailgen"
	ours "bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// problemFixture is an in-memory spool of delivery problems that records the notices about them.
type problemFixture struct {
	mu           sync.Mutex // held by the test, except while time passes
	log          bytes.Buffer
	noOperator   bool // the operator's address is undeliverable
	empty        bool // the queues have no messages
	problems     map[spool.QueueName]*spool.DeliveryProblem
	notices      []string
	noticeQueues [][]spool.QueueName
	commitErr    error
}

func (f *problemFixture) Problems(*error) iter.Seq[spool.DeliveryProblem] {
	return func(yield func(spool.DeliveryProblem) bool) {
		for _, q := range []spool.QueueName{"account/jansen", "out/a.example", "out/b.example"} {
			f.mu.Lock()
			t := f.problems[q]
			f.mu.Unlock()
			if t != nil && !yield(*t) {
				return
			}
		}
	}
}

func (f *problemFixture) Queue(q spool.QueueName) (spool.Queue, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.empty {
		return spool.Queue{Name: q}, true, nil
	}
	return spool.Queue{Name: q, Messages: 1}, true, nil
}

func (f *problemFixture) commit(_ context.Context, queues []spool.QueueName, _ spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.commitErr != nil {
		return spool.EnqueueResult{}, f.commitErr
	}
	for _, q := range queues {
		f.problems[q].NotifiedAt = 1
	}
	f.notices, f.noticeQueues = append(f.notices, string(body)), append(f.noticeQueues, queues)
	return spool.EnqueueResult{}, nil
}

// advance unlocks the fixture and advances the clock by d, so that the notifier can run.
func (f *problemFixture) advance(d time.Duration) {
	f.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
}

func withProblemNotifier(t *testing.T, locale mailgen.Locale, fn func(f *problemFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &problemFixture{problems: map[spool.QueueName]*spool.DeliveryProblem{}}
		a := &ProblemNotifier{Hostname: "mx.example.net", Spool: f, Commit: f.commit, Now: func() ours.Time { return ours.At(time.Now()) }, Log: slog.New(slog.NewTextHandler(&f.log, nil)),
			Operator: operatorIs("noc@provider.example"), IsLeader: func() bool { return true },
			Recipients: func(operator ours.Address, problem *spool.DeliveryProblem) Recipients {
				p := Recipients{Locale: locale, To: []spool.Target{{Queue: "out/provider.example", To: []ours.Recipient{{Address: operator}}}}}
				if f.noOperator {
					p.To = nil
				}
				if problem.Queue == "account/jansen" {
					p.To = append(p.To, spool.Target{Queue: "out/elsewhere.example", To: []ours.Recipient{{Address: "jansen@elsewhere.example"}}})
				}
				return p
			}}
		ctx, cancel := context.WithCancel(t.Context())
		go a.Run(ctx)
		f.mu.Lock()
		defer f.mu.Unlock()
		fn(f)
		cancel()
		synctest.Wait()
	})
}

func (f *problemFixture) addProblem(q spool.QueueName, class replyclass.Class) {
	f.problems[q] = &spool.DeliveryProblem{Queue: q, Since: ours.At(time.Now()), Rejection: spool.Rejection{Category: uint8(class), Remote: "mail.jansen.example:25",
		Reply: ours.Reply{Code: 554, Status: ours.Status{5, 7, 1}, Text: "Relay access denied\r\nBcc: everybody@example.org"}}}
}

func TestPartialProblemHasItsOwnNotice(t *testing.T) {
	for l, want := range map[mailgen.Locale]string{mailgen.English: "some mail", mailgen.Dutch: "een deel"} {
		withProblemNotifier(t, l, func(f *problemFixture) {
			f.addProblem("out/a.example", replyclass.SenderAuth)
			f.addProblem("out/b.example", replyclass.SenderAuth)
			f.problems["out/b.example"].Rejection.IsPartial = true
			f.empty = true
			f.advance(time.Hour)
			if len(f.notices) != 1 || strings.Contains(f.notices[0], want) {
				t.Fatalf("notices for empty queues: %q", f.notices)
			}
			f.empty = false
			f.advance(time.Hour)
			if len(f.notices) != 2 || !strings.Contains(f.notices[1], want) || !strings.Contains(f.notices[1], "SPF") {
				t.Fatalf("notices: %q", f.notices)
			}
		})
	}
}

// A route that points to the wrong host for hours causes one notice, to the operator and the customer.
func TestServerThatRejectsAllMailCausesOneNotice(t *testing.T) {
	for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch, "fy"} {
		withProblemNotifier(t, l, func(f *problemFixture) {
			f.addProblem("account/jansen", replyclass.RelayDenied)
			f.advance(problemNoticeDelay - time.Minute)
			if len(f.notices) != 0 {
				t.Fatal("a notice was sent immediately")
			}
			f.commitErr = ours.Fail(ours.Unavailable, "no leader")
			f.advance(5 * time.Minute)
			f.commitErr = nil
			f.advance(3 * time.Hour)
			if len(f.notices) != 1 {
				t.Fatal(len(f.notices), "letters")
			}
			m, err := mail.ReadMessage(strings.NewReader(f.notices[0]))
			if err != nil {
				t.Fatal(err)
			}
			if h := m.Header; h.Get("To") != "<noc@provider.example>" || h.Get("Cc") != "<jansen@elsewhere.example>" || h.Get("Bcc") != "" || h.Get("Auto-Submitted") != "auto-generated" {
				t.Fatal(h)
			}
			text, _ := io.ReadAll(m.Body)
			t.Logf("%s\n%s", f.notices[0], text)
			for _, want := range []string{"jansen", "554 5.7.1 Relay access denied", "mail.jansen.example:25", map[mailgen.Locale]string{mailgen.Dutch: "domein"}[l]} {
				if !strings.Contains(string(text), want) {
					t.Errorf("the notice does not say %q:\n%s", want, text)
				}
			}
		})
	}
}

// Many outbound queues wait for the same smarthost, so the operator gets one notice instead of one per domain.
func TestSmarthostProblemCausesOneNotice(t *testing.T) {
	withProblemNotifier(t, mailgen.English, func(f *problemFixture) {
		f.addProblem("out/a.example", replyclass.AuthRequired)
		f.addProblem("out/b.example", replyclass.AuthRequired)
		f.advance(3 * time.Hour)
		if len(f.notices) != 1 || len(f.noticeQueues[0]) != 2 || strings.Contains(f.notices[0], "Cc:") {
			t.Fatal(f.noticeQueues, f.notices)
		}
	})
}

func TestEachSmarthostGetsItsOwnNotice(t *testing.T) {
	withProblemNotifier(t, mailgen.English, func(f *problemFixture) {
		f.addProblem("out/a.example", replyclass.AuthRequired)
		f.addProblem("out/b.example", replyclass.AuthRequired)
		f.problems["out/b.example"].Rejection.Remote = "relay.example:587"
		if f.advance(3 * time.Hour); len(f.notices) != 2 {
			t.Fatal(f.noticeQueues, f.notices)
		}
	})
}

// After an operator has emptied the queue, the notice is sent only when new mail is waiting.
func TestEmptyQueueCausesNoNotice(t *testing.T) {
	withProblemNotifier(t, mailgen.English, func(f *problemFixture) {
		f.addProblem("account/jansen", replyclass.RelayDenied)
		f.empty = true
		f.advance(3 * time.Hour)
		if len(f.notices) != 0 {
			t.Fatal(f.notices)
		}
		f.empty = false
		f.advance(5 * time.Minute)
		if len(f.notices) != 1 {
			t.Fatal(len(f.notices), "letters")
		}
	})
}

// Every class of server problem must have a text in both languages.
func TestEachProblemClassHasAdvice(t *testing.T) {
	for class := replyclass.AuthRequired; class.String() != ""; class++ {
		for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
			if catalogs[l]["rejecting-"+class.String()] == "" {
				t.Errorf("%s has no sentence about %s", l, class)
			}
		}
	}
}

// If the operator's address is undeliverable, the customer still gets the notice and a warning is logged.
func TestUnreachableOperatorIsLogged(t *testing.T) {
	for _, noOperator := range []bool{false, true} {
		withProblemNotifier(t, mailgen.English, func(f *problemFixture) {
			f.noOperator = noOperator
			f.addProblem("account/jansen", replyclass.RelayDenied)
			f.advance(time.Hour)
			if logged := strings.Contains(f.log.String(), "smtpd.postmaster not notified"); len(f.notices) != 1 || logged != noOperator {
				t.Errorf("noOperator=%v: %d notices; log:\n%s", noOperator, len(f.notices), &f.log)
			}
		})
	}
}

func TestTLSProblemNoticeNamesTheRemedy(t *testing.T) {
	reply := ours.Reply{Code: 530, Status: ours.Status{5, 7, 0}, Text: "TLS: the server's certificate does not match the route's pin"}
	p := spool.DeliveryProblem{Queue: "account/jansen", Rejection: spool.Rejection{Category: uint8(replyclass.TLSRequired), Reply: reply}}
	for locale, want := range map[mailgen.Locale]string{mailgen.English: "was replaced", mailgen.Dutch: "vervangen"} {
		_, body, err := composeProblem(testBase("mx.example", 0).newDraft(Recipients{To: someone, Locale: locale}), &p).encode()
		if err != nil || !strings.Contains(string(body), want) || strings.Contains(string(body), "530 5.7.0") {
			t.Errorf("%v\n%s", err, body)
		}
	}
}

func TestEveryFaultThatNeedsRepairHasItsAdvice(t *testing.T) {
	usesAdviceOfItsClass := []fault.Cause{fault.NoPassword, fault.LoginRefused, fault.NotLMTP}
	for locale, catalog := range catalogs {
		for _, c := range fault.Causes() {
			needsAdvice := c.NeedsRepair() && !slices.Contains(usesAdviceOfItsClass, c)
			if needsAdvice && catalog["rejecting-"+c.String()] == "" {
				t.Errorf("%v: no advice for %q", locale, c)
			}
		}
	}
}

func TestProblemNoticeFollowsTheStoredCause(t *testing.T) {
	for _, c := range []struct {
		text string
		info fault.Info
	}{
		{"TLS: the server's certificate does not match the route's pin", fault.Info{Cause: fault.Other, ReplyClass: 5}},
		{"reworded", fault.Info{Cause: fault.PinMismatch}},
	} {
		p := spool.DeliveryProblem{Queue: "account/jansen", Rejection: spool.Rejection{Reply: ours.Reply{Code: 530, Text: c.text}, Info: c.info}}
		_, body, err := composeProblem(testBase("mx.example", 0).newDraft(Recipients{To: someone, Locale: mailgen.English}), &p).encode()
		if err != nil || strings.Contains(string(body), "was replaced") != (c.info.Cause == fault.PinMismatch) {
			t.Errorf("%v\n%s", err, body)
		}
	}
}
