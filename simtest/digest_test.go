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

// quarantine stores a message directly in a customer's quarantine.
func (w *World) quarantine(login mail.Login, subject string) {
	w.t.Helper()
	data := "Subject: " + subject + "\r\n\r\nBuy now.\r\n"
	until := mail.At(time.Now().Add(30 * 24 * time.Hour))
	got, err := w.cluster.Instance().Cluster().StoreMessage(context.Background(), intake.Message{Source: intake.Report, Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: int64(len(data)),
			Targets: []spool.Target{{Queue: spool.QuarantineQueue(login), To: []mail.Recipient{{Address: "info@" + mail.Address(login) + ".example", Notify: mail.NotifyNever}}}}},
		Copies: []spool.Copy{{Expires: until, QuarantineLimit: 1 << 20}}}}, strings.NewReader(data), nil)
	if err != nil || got.ID == 0 {
		w.Fatalf("keep a message: %+v, %v", got, err)
	}
}

// digests returns the quarantine digest messages in a queue.
func (w *World) digests(q spool.QueueName) (out []string) {
	w.t.Helper()
	var err error
	state := w.cluster.spoolState()
	for m := range state.Messages(q, 0, &err) {
		r, oerr := state.Open(&m)
		w.must("open a digest", oerr)
		data, rerr := io.ReadAll(r)
		w.must("read a digest", rerr)
		r.Close()
		if strings.Contains(string(data), "Quarantine digest for") {
			out = append(out, string(data))
		}
	}
	w.must("list the digests", err)
	return out
}

// sleepUntilClock sleeps until the given time (HH:MM) on the current simulated day.
func (w *World) sleepUntilClock(clock string) { w.Sleep(untilClock(clock)) }

func untilClock(clock string) time.Duration {
	at, _ := time.ParseInLocation("2006-01-02 15:04", time.Now().Format("2006-01-02 ")+clock, time.Local)
	return time.Until(at)
}

// The power fails at each step of sending digests. Each customer still gets one digest that lists all their
// quarantined mail.
func TestAPowerFailureWhileQuarantineDigestsAreSent(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	for steps := range orUnderRace(6, 2) {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			t.Parallel()
			RunWith(t, uint64(steps), nil, func(w *World) {
				w.AddAccount("jansen")
				w.AddAccountWith("pietersen", func(a *wire.Account) { a.Contact = "piet@" + senderDomain })
				for i := range 3 {
					w.quarantine("jansen", fmt.Sprint("offer ", i))
				}
				w.quarantine("pietersen", "offer")
				w.fastForward(untilClock("06:58"))
				if n := len(w.digests("mailbox/jansen")); n != 0 {
					t.Fatalf("%d digests were sent too early", n)
				}
				w.CrashAfter(1 + steps)
				w.sleepUntilClock("07:06")
				w.Restart()
				w.sleepUntilClock("09:00")
				digests := w.digests("mailbox/jansen")
				if len(digests) != 1 || strings.Count(digests[0], "* offer") != 3 {
					t.Errorf("jansen has %d digests: %q", len(digests), digests)
				}
				for login, want := range map[mail.Login]bool{"jansen": true, "pietersen": true} {
					if d, err := w.cluster.spoolState().DigestPosition(spool.QuarantineQueue(login)); err != nil || (d.UpTo != 0) != want {
						t.Errorf("digest position of %s = %s, %v", login, d.UpTo, err)
					}
				}
				if n := len(w.digests("mailbox/pietersen")); n != 0 {
					t.Errorf("pietersen has a contact address, but %d digests went to the mailbox", n)
				}
			})
		})
	}
}

// The leader crashes when the digests are due, and restarts after another node has sent them.
func TestANewLeaderSendsNoDuplicateDigest(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		w.quarantine("jansen", "offer")
		w.sleepUntilClock("06:59")
		for range 3 {
			oldLeader := w.cluster.leader()
			oldLeader.Crash()
			w.Sleep(6 * time.Minute)
			oldLeader.Restart()
			w.Sleep(time.Minute)
		}
		if digests := w.digests("mailbox/jansen"); len(digests) != 1 {
			t.Errorf("jansen has %d digests, want 1", len(digests))
		}
	})
}
