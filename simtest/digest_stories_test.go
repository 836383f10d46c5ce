package simtest

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// keeps puts a message of a stranger into a customer's quarantine.
func (w *World) keeps(login mail.Login, subject string) {
	w.t.Helper()
	text := "Subject: " + subject + "\r\n\r\nBuy now.\r\n"
	until := mail.At(time.Now().Add(30 * 24 * time.Hour))
	got, err := w.cluster.Node().Cluster().StoreMessage(context.Background(), intake.Message{Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: int64(len(text)),
			Targets: []spool.Target{{Queue: spool.QuarantineQueue(login), To: []mail.Recipient{{Address: "info@" + mail.Address(login) + ".example", Notify: mail.NotifyNever}}}}},
		Copies: []spool.Copy{{Expires: until, QuarantineLimit: 1 << 20}}}}, strings.NewReader(text), nil)
	if err != nil || got.ID == 0 {
		w.Fatalf("keep a message: %+v, %v", got, err)
	}
}

// digests are the letters in a queue that tell of a quarantine.
func (w *World) digests(q spool.QueueName) (out []string) {
	w.t.Helper()
	var err error
	rows := w.cluster.rows()
	for m := range rows.Messages(q, 0, &err) {
		r, oerr := rows.Open(&m)
		w.ok("open a letter", oerr)
		text, rerr := io.ReadAll(r)
		w.ok("read a letter", rerr)
		r.Close()
		if strings.Contains(string(text), "Quarantine digest for") {
			out = append(out, string(text))
		}
	}
	w.ok("read the letters", err)
	return out
}

// until lets time pass to a time of the first day.
func (w *World) until(clock string) {
	at, _ := time.ParseInLocation("2006-01-02 15:04", time.Now().Format("2006-01-02 ")+clock, time.Local)
	w.Sleep(time.Until(at))
}

// The power fails between any two steps of writing digests. Each customer gets one letter that
// tells of all his mail.
func TestAPowerFailureWhileCustomersAreToldOfTheirQuarantines(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	for steps := range 6 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			t.Parallel()
			StoryOf(t, uint64(steps), nil, func(w *World) {
				w.Account("jansen")
				w.AccountWith("pietersen", func(a *wire.Account) { a.Contact = "piet@" + worldDomain })
				for i := range 3 {
					w.keeps("jansen", fmt.Sprint("offer ", i))
				}
				w.keeps("pietersen", "offer")
				w.until("06:58")
				if n := len(w.digests("mailbox/jansen")); n != 0 {
					t.Fatalf("%d letters in the night", n)
				}
				w.CrashAfter(1 + steps)
				w.until("07:06")
				w.Restart()
				w.until("09:00")
				all := w.digests("mailbox/jansen")
				if len(all) != 1 || strings.Count(all[0], "* offer") != 3 {
					t.Errorf("jansen has %d letters: %q", len(all), all)
				}
				for login, want := range map[mail.Login]bool{"jansen": true, "pietersen": true} {
					if d, err := w.cluster.rows().DigestPosition(spool.QuarantineQueue(login)); err != nil || (d.UpTo != 0) != want {
						t.Errorf("%s was told up to %s, %v", login, d.UpTo, err)
					}
				}
				if n := len(w.digests("mailbox/pietersen")); n != 0 {
					t.Errorf("pietersen has a contact, and %d letters in his mailbox", n)
				}
			})
		})
	}
}

// The leader goes when the letters are due, and comes back when another has written them.
func TestAnotherLeaderTellsNobodyTwice(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		w.Account("jansen")
		w.keeps("jansen", "offer")
		w.until("06:59")
		for range 3 {
			gone := w.cluster.leader()
			gone.Crash()
			w.Sleep(6 * time.Minute)
			gone.Restart()
			w.Sleep(time.Minute)
		}
		if all := w.digests("mailbox/jansen"); len(all) != 1 {
			t.Errorf("jansen has %d letters", len(all))
		}
	})
}
