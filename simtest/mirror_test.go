package simtest

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

const (
	mirrorDomain   = "jansen.example"
	mirrorPassword = "only jansen knows this"
)

func cheapPasswords(c *config.Config) { c.Mirror.WorkFactor = 10 }

func (w *World) setMirror(req wire.SetMirror) {
	w.t.Helper()
	w.mustCallAPI("mirror set", func(ctx context.Context, c *client.Client) error {
		_, err := c.SetMirror(ctx, mirrorDomain, req)
		return err
	})
}

func (w *World) getMirror() (m wire.Mirror) {
	w.t.Helper()
	w.must("mirror show", w.cluster.callAPI(func(ctx context.Context, c *client.Client) (err error) {
		m, err = c.Mirror(ctx, mirrorDomain)
		return err
	}))
	return m
}

func (w *World) tryResend(req wire.SendMirror) (count wire.MirrorCount, err error) {
	err = w.cluster.callAPI(func(ctx context.Context, c *client.Client) (err error) {
		count, err = c.SendMirror(ctx, mirrorDomain, req)
		return err
	})
	w.Logf("mirror send: %+v, %v", count, err)
	return count, err
}

func (w *World) mustResend(since time.Time, want wire.MirrorCount) {
	w.t.Helper()
	if got, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, Since: since}); err != nil || got != want {
		w.Fatalf("sending again: %+v, %v; want %+v", got, err, want)
	}
}

// restoreBackup simulates restoring the server from a backup taken at the given time, by discarding all later
// deliveries. The final checks then verify that each lost message was resent exactly once.
func (s *Server) restoreBackup(backup time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deliveries = slices.DeleteFunc(s.deliveries, func(d Delivery) bool { return d.At.After(backup) })
}

func (w *World) hasWarning(substr string) bool {
	var s wire.Status
	w.must("status", w.cluster.callAPI(func(ctx context.Context, c *client.Client) (err error) {
		s, err = c.Status(ctx)
		return err
	}))
	return strings.Contains(strings.Join(s.Warnings, "\n"), substr)
}

func TestADiskIsLostAtFourAndTheDaysMailIsBackAMinuteLater(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, cheapPasswords, func(w *World) {
		s := w.AddAccountWith("jansen", func(a *wire.Account) { a.Quota = 700_000 })
		w.setMirror(wire.SetMirror{Keep: "1d", Password: mirrorPassword})
		w.SendMail(2) // included in the customer's backup
		w.sleepUntilClock("01:00")
		w.SetOffline("jansen")
		w.SendMail(3) // accepted before the backup, but delivered after it
		w.sleepUntilClock("02:00")
		backup := time.Now()
		w.sleepUntilClock("08:00")
		w.SetOnline("jansen")
		for range 7 { // more than the quota in total
			w.Sleep(time.Hour)
			w.must("post", w.Send(w.NewMessage(300_000, "jansen"), w.NewMessage(20_000, "jansen")))
		}
		w.sleepUntilClock("16:00")
		before := s.Deliveries()
		w.SetOffline("jansen")
		w.SendMail(1) // stays queued
		w.Sleep(10 * time.Minute)
		s.restoreBackup(backup)

		if _, err := w.tryResend(wire.SendMirror{Password: "the operator guesses"}); mail.KindOf(err) != mail.Invalid {
			w.Errorf("another password: %v", err)
		}
		w.mustResend(backup, wire.MirrorCount{Send: 17, Waiting: 1})
		w.Sleep(10 * time.Second)
		if m := w.getMirror(); m.Sending.State != wire.RedeliveryRunning || m.Sending.Done < 4 || m.Sending.Done > 5 {
			w.Errorf("while the customer's server is offline: %+v", m.Sending)
		}
		w.must("post", w.Send(w.NewMessage(300_000, "jansen"))) // quota is left for new mail
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Minute)
		after := s.Deliveries()
		if len(before) != 19 || len(after) != 22 {
			w.Fatalf("%d messages before and %d after the resend, want 19 and 22", len(before), len(after))
		}
		if !slices.ContainsFunc(after, func(d Delivery) bool { return d.From == "" && d.To == "postmaster@"+mirrorDomain }) {
			w.Errorf("the new message brought no quota warning")
		}
		for _, original := range before {
			if !slices.ContainsFunc(after, func(resent Delivery) bool {
				return resent.From == original.From && resent.To == original.To && bytes.Equal(resent.Data, original.Data)
			}) {
				w.Errorf("message %d is missing or changed after the resend", original.Number)
			}
		}
		if got, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, Since: backup, Until: backup.Add(14 * time.Hour)}); err != nil || got != (wire.MirrorCount{SentBefore: 17}) {
			w.Errorf("asked twice: %+v, %v", got, err)
		}
	})
}

// The power fails at each step of storing mirror copies and of resending them.
func TestAPowerFailureLosesNoCopyAndDoublesNone(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	for steps := range 12 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			if steps > 1 {
				tier.NoRace(t)
			}
			t.Parallel()
			RunWith(t, uint64(steps), cheapPasswords, func(w *World) {
				s, start := w.AddAccount("jansen"), time.Now()
				w.setMirror(wire.SetMirror{Password: mirrorPassword})
				w.SetOffline("jansen")
				w.SendMail(2)
				w.CrashAfter(1 + steps)
				w.TrySendMail(4)
				w.Crash()
				w.Restart()
				q, _, err := w.cluster.spoolState().Queue(spool.AccountQueue("jansen"))
				if m := w.getMirror(); err != nil || m.Copies != q.Messages || m.Missed != 0 {
					w.Fatalf("%d messages, %v, and %+v", q.Messages, err, m)
				}
				w.SetOnline("jansen")
				w.nas.Login("jansen")
				w.Sleep(time.Minute)
				w.SetOffline("jansen")
				s.restoreBackup(start)
				w.CrashAfter(1 + 2*steps)
				w.tryResend(wire.SendMirror{Password: mirrorPassword})
				w.Sleep(time.Second)
				w.Crash()
				w.Restart()
				if _, err := w.tryResend(wire.SendMirror{Password: mirrorPassword}); err != nil {
					w.Fatalf("%v", err)
				}
				w.SetOnline("jansen")
				w.Sleep(45 * time.Minute)
				if got := len(s.Deliveries()); int64(got) != q.Messages {
					w.Errorf("the customer has %d of %d messages", got, q.Messages)
				}
			})
		})
	}
}

func TestNoCopyIsReadWithoutItsPasswordOrAnHourAfterItsTime(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.sleepUntilClock("00:10")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		w.SendMail(1)
		w.setMirror(wire.SetMirror{Keep: "6h"})
		w.must("post", w.Send(w.NewMessage(200_000, "jansen"))) // too large for the compact format
		w.setMirror(wire.SetMirror{Keep: "1h"})                 // applies only to new mail
		w.Sleep(time.Minute)
		stolen, disk := w.stealBackup(), w.cluster.nodes[0]
		if bytes.Contains(stolen.backup, []byte("of letter")) || bytes.Contains(stolen.backup, []byte("Subject")) || stolen.decryptableMessages(disk, "the operator guesses") != nil {
			w.reportViolation(11, "delivered mail can be read without the password")
		}
		for _, step := range []struct {
			clock    string
			copies   int64
			messages []int
		}{{"02:09", 2, []int{1, 2}}, {"02:12", 1, []int{1, 2}}, {"03:01", 1, []int{2}}, {"06:09", 1, []int{2}}, {"07:01", 0, nil}} {
			w.sleepUntilClock(step.clock)
			if got, m := stolen.decryptableMessages(disk, mirrorPassword), w.getMirror(); !slices.Equal(got, step.messages) || m.Copies != step.copies {
				w.reportViolation(11, "there are %d copies, and an old backup can decrypt messages %v", m.Copies, got)
			}
		}
		w.mustCallAPI("usage export", func(ctx context.Context, c *client.Client) error {
			for u, err := range c.Usage(ctx, wire.UsageFilter{From: time.Now().UTC().Format("2006-01")}) {
				if m := u.Domains[0].Mirror; err != nil || u.PriceCents != 16 || m.KeepHours != 6 || m.Copies != 2 {
					w.Errorf("four hours beyond the free ones, at 1.00 a day: %+v, %+v", u, m)
				}
				return err
			}
			return fmt.Errorf("there is no bill")
		})
	})
}

// The power fails at each step of sealing a Raft log segment because of its age, of compacting it, and of
// erasing the state store.
func TestAPowerFailureDuringAgeBasedLogCompaction(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for steps := range 40 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			t.Parallel()
			RunWith(t, uint64(steps), func(c *config.Config) {
				cheapPasswords(c)
				c.Node.Raft.Retention = 4 * time.Minute
			}, func(w *World) {
				s := w.AddAccount("jansen")
				w.SetOffline("jansen")
				w.setMirror(wire.SetMirror{Password: mirrorPassword})
				messages := w.SendMail(2)
				w.Sleep(time.Duration(steps%2) * 150 * time.Second)
				w.CrashAfter(1 + steps/2)
				w.Sleep(2 * time.Minute)
				w.Crash()
				w.Restart()
				w.SendMail(1)
				w.Sleep(4 * time.Minute)
				w.SetOnline("jansen")
				w.nas.Login("jansen")
				w.Sleep(time.Second)
				if m := w.getMirror(); len(s.Deliveries()) != 3 || m.Copies != 3 {
					w.Errorf("%d messages, %+v", len(s.Deliveries()), m)
				}
				w.CrashAfter(1 + steps)
				w.Sleep(3*time.Minute + 15*time.Second)
				w.Crash()
				w.Restart()
				w.Sleep(40 * time.Second)
				w.wantErased(messages...)
			})
		})
	}
}

func TestANodeThatWasAwayDestroysTheOldKeyAndGetsTheNew(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Node.Raft.Retention = 8 * time.Minute
	}, func(w *World) {
		const old = "what he had at first"
		s, offline := w.AddAccount("jansen"), w.cluster.nodes[2]
		w.setMirror(wire.SetMirror{Password: old})
		w.SendMail(1)
		w.Sleep(time.Minute)
		stolen := w.stealBackup()
		if got := stolen.decryptableMessages(offline, old); len(got) != 1 {
			w.Fatalf("the password opens %v", got)
		}
		offline.Crash()
		w.Sleep(time.Minute)
		start := time.Now()
		w.setMirror(wire.SetMirror{Password: mirrorPassword, Destroy: true})
		w.Sleep(time.Second)
		if a, b := stolen.decryptableMessages(w.cluster.nodes[0], old), stolen.decryptableMessages(w.cluster.nodes[1], old); a != nil || b != nil {
			w.reportViolation(11, "the old password opens %v and %v", a, b)
		}
		w.SendMail(2)
		w.Sleep(9 * time.Minute) // the entries that the node missed have been compacted
		if m := w.getMirror(); !slices.Equal(m.Unconfirmed, []string{"node3"}) || m.Copies != 2 || !w.hasWarning("node node3 has not confirmed") {
			w.Errorf("while it is away: %+v", m)
		}
		offline.Restart()
		if got := stolen.decryptableMessages(offline, old); got != nil {
			w.reportViolation(11, "it serves, and the old password opens %v", got)
		}
		w.Sleep(2 * time.Minute)
		if m := w.getMirror(); m.Unconfirmed != nil || w.hasWarning("mirror") {
			w.Errorf("when it is back: %+v", m)
		}

		// Neither the key nor the copies depend on the node that created them.
		w.cluster.nodes[0].Crash()
		w.Sleep(time.Minute)
		s.restoreBackup(start)
		w.must("mirror send", offline.callAPI(func(ctx context.Context, c *client.Client) error {
			_, err := c.SendMirror(ctx, mirrorDomain, wire.SendMirror{Password: mirrorPassword})
			return err
		}))
		w.Sleep(time.Minute)
		if got := s.MessageNumbers(); !slices.Equal(got, []int{1, 2, 3}) {
			w.Errorf("the customer has messages %v", got)
		}
	})
}

// As after a restore, the mirror's records exist but the key part kept outside the state store is missing.
func TestMailIsTakenThoughNoCopyCanBeMade(t *testing.T) {
	RunWith(t, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Mirror.MaxBytes = 10 << 10
	}, func(w *World) {
		s := w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		w.must("post", w.Send(w.NewMessage(600, "jansen"), w.NewMessage(20_000, "jansen")))
		w.Sleep(time.Second)
		w.Stop()
		w.must("lose the keys", w.cluster.nodes[0].disk.Remove(path.Join(dataDir, "mirror/keys")))
		w.Start()
		w.SendMail(1)
		w.Sleep(time.Second)
		if m := w.getMirror(); m.State != wire.MirrorNoKey || m.Copies != 1 || m.Missed != 2 || len(s.Deliveries()) != 3 || !w.hasWarning("has the key for the mirror of jansen.example") {
			w.Errorf("%+v", m)
		}
		w.mustCallAPI("account explain", func(ctx context.Context, c *client.Client) error {
			e, err := c.ExplainTo(ctx, "jansen", "en", false, false)
			if !slices.ContainsFunc(e.Checks, func(c wire.Check) bool {
				return c.Name == "mirror" && strings.Contains(c.Says, "is not copying your mail")
			}) {
				w.Errorf("checks lack the mirror warning: %+v", e.Checks)
			}
			return err
		})
		w.setMirror(wire.SetMirror{Password: mirrorPassword, Destroy: true})
		w.SendMail(1)
		w.Sleep(time.Second)
		if m := w.getMirror(); m.State != wire.MirrorOn || m.Copies != 1 || m.Missed != 0 || w.hasWarning("mirror") {
			w.Errorf("with a new password: %+v", m)
		}
	})
}

func TestPasswordsOfAMirrorCannotBeGuessed(t *testing.T) {
	tier.LongUnderRace(t)
	RunWith(t, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		for i := range 10 {
			if _, err := w.tryResend(wire.SendMirror{Password: fmt.Sprint("guess ", i)}); mail.KindOf(err) != mail.Invalid {
				w.Fatalf("guess %d: %v", i, err)
			}
		}
		w.Crash()
		w.Restart()
		if _, err := w.tryResend(wire.SendMirror{Password: mirrorPassword}); mail.KindOf(err) != mail.Limit {
			w.Errorf("the eleventh: %v", err)
		}
		w.Sleep(15 * time.Minute)
		w.mustResend(time.Time{}, wire.MirrorCount{})
	})
}

// Quarantined mail cannot reach the customer through the mirror. It is mirrored only when it is released.
func TestOnlyReleasedMailIsMirrored(t *testing.T) {
	RunWith(t, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		w.quarantine("jansen", "first")
		w.quarantine("jansen", "second")
		if m := w.getMirror(); m.Copies != 0 || m.Missed != 0 {
			w.Errorf("in quarantine: %+v", m)
		}
		w.mustCallAPI("quarantine release", func(ctx context.Context, c *client.Client) error {
			_, err := c.ActOnQuarantine(ctx, wire.Action{Action: "release", All: true}, nil)
			return err
		})
		w.mustResend(time.Time{}, wire.MirrorCount{Waiting: 2})
		if got, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, Again: true}); err != nil || got.Send != 2 {
			w.Fatalf("%+v, %v", got, err)
		}
		w.Sleep(time.Second)
		var order []string
		var err error
		for m := range w.cluster.spoolState().Messages(spool.AccountQueue("jansen"), 0, &err) {
			data, err := w.cluster.spoolState().ReadSmall(&m)
			w.must("read a message", err)
			_, subject, _ := strings.Cut(string(data), "Subject: ")
			order = append(order, strings.Fields(subject)[0])
		}
		if err != nil || strings.Join(order, " ") != "first second first second" {
			w.Errorf("the customer's queue has %v, %v", order, err)
		}
	})
}

// The customer's server has been offline, so queued mail uses most of the quota when the resend is requested.
func TestResendWaitsForQuotaAndLeavesSomeForNewMail(t *testing.T) {
	RunWith(t, 1, cheapPasswords, func(w *World) {
		s, start := w.AddAccountWith("jansen", w.withContact(100_000)), time.Now()
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		w.must("post", w.Send(w.NewMessage(35_000, "jansen")))
		w.Sleep(time.Second)
		w.must("post", w.Send(w.NewMessage(70_000, "jansen")))
		w.Sleep(time.Second)
		w.SetOffline("jansen")
		s.restoreBackup(start)
		w.must("post", w.Send(w.NewMessage(60_000, "jansen")))
		w.mustResend(start, wire.MirrorCount{Send: 2, Waiting: 1})
		w.Sleep(time.Minute)
		late := w.NewMessage(30_000, "jansen")
		if w.must("post", w.Send(late)); !late.IsAccepted() {
			w.Errorf("new mail was not accepted: %s", late.LastReply())
		}
		w.SetOnline("jansen")
		w.Sleep(6 * time.Minute)
		if m := w.getMirror(); m.Sending.State != wire.RedeliveryFinished || m.Sending.Done != 2 || len(s.Deliveries()) != 4 {
			w.Errorf("the customer has %v; %+v", s.MessageNumbers(), m.Sending)
		}
	})
}

func TestANodeWithoutAMajorityDestroysKeysInTime(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Keep: "1h", Password: mirrorPassword})
		w.SendMail(1)
		stolen, last := w.stealBackup(), w.cluster.nodes[0]
		for _, n := range w.cluster.nodes {
			n.Stop()
		}
		last.StartAsync()
		if got := stolen.decryptableMessages(last, mirrorPassword); len(got) != 1 {
			w.Fatalf("the password opens %v", got)
		}
		w.Sleep(2 * time.Hour)
		if got := stolen.decryptableMessages(last, mirrorPassword); got != nil {
			w.reportViolation(11, "after two hours the password opens %v", got)
		}
		w.cluster.nodes[1].StartAsync()
		w.cluster.nodes[2].Start()
	})
}

func TestOneMessageIsDeliveredAgain(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, cheapPasswords, func(w *World) {
		s := w.AddAccount("jansen")
		w.SendMail(1) // has no copy
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		w.SendMail(2)
		w.Sleep(time.Minute)
		var rows []wire.HistoryRow // newest first
		w.mustCallAPI("history", func(ctx context.Context, c *client.Client) error {
			for row, err := range c.History(ctx, wire.HistoryFilter{Account: "jansen"}, client.Page{}) {
				if err != nil {
					return err
				}
				details, err := c.MessageHistory(ctx, row.ID)
				if rows = append(rows, details.Rows...); err != nil {
					return err
				}
			}
			return nil
		})
		if len(rows) != 3 || !slices.Equal(rows[0].Mirrored, []mail.Domain{mirrorDomain}) || rows[2].Mirrored != nil {
			w.Fatalf("history: %+v", rows)
		}
		if _, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, ID: rows[2].ID}); mail.KindOf(err) != mail.NotFound {
			w.Errorf("without a copy: %v", err)
		}
		last, req := s.Deliveries()[2], wire.SendMirror{Password: mirrorPassword, ID: rows[0].ID}
		s.mu.Lock()
		s.deliveries = s.deliveries[:2]
		s.mu.Unlock()
		w.SetOffline("jansen")
		for _, want := range []wire.MirrorCount{{Send: 1}, {Waiting: 1}} {
			if got, err := w.tryResend(req); err != nil || got != want {
				w.Fatalf("%+v, %v; want %+v", got, err, want)
			}
			w.Sleep(10 * time.Second)
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Minute)
		if after := s.Deliveries(); len(after) != 3 || !bytes.Equal(after[2].Data, last.Data) {
			w.Errorf("%d deliveries, or the message has changed", len(after))
		}
	})
}
