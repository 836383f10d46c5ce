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
	mirrored = "jansen.example"
	his      = "only jansen knows this"
)

func cheapPasswords(c *config.Config) { c.Mirror.WorkFactor = 10 }

func (w *World) setMirror(set wire.SetMirror) {
	w.t.Helper()
	w.must("mirror set", func(ctx context.Context, c *client.Client) error {
		_, err := c.SetMirror(ctx, mirrored, set)
		return err
	})
}

func (w *World) mirror() (m wire.Mirror) {
	w.t.Helper()
	w.ok("mirror show", w.cluster.operate(func(ctx context.Context, c *client.Client) (err error) {
		m, err = c.Mirror(ctx, mirrored)
		return err
	}))
	return m
}

func (w *World) askAgain(ask wire.SendMirror) (count wire.MirrorCount, err error) {
	err = w.cluster.operate(func(ctx context.Context, c *client.Client) (err error) {
		count, err = c.SendMirror(ctx, mirrored, ask)
		return err
	})
	w.Note("mirror send: %+v, %v", count, err)
	return count, err
}

func (w *World) sendAgain(since time.Time, want wire.MirrorCount) {
	w.t.Helper()
	if got, err := w.askAgain(wire.SendMirror{Password: his, Since: since}); err != nil || got != want {
		w.Fatalf("sending again: %+v, %v; want %+v", got, err, want)
	}
}

// restore puts a backup of a time on the server's new disk. The promises of the story's end then say that all
// mail is there, and nothing twice.
func (s *Server) restore(backup time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got = slices.DeleteFunc(s.got, func(d Delivery) bool { return d.At.After(backup) })
}

func (w *World) warned(of string) bool {
	var s wire.Status
	w.ok("status", w.cluster.operate(func(ctx context.Context, c *client.Client) (err error) {
		s, err = c.Status(ctx)
		return err
	}))
	return strings.Contains(strings.Join(s.Warnings, "\n"), of)
}

func TestADiskIsLostAtFourAndTheDaysMailIsBackAMinuteLater(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	StoryOf(t, 1, cheapPasswords, func(w *World) {
		s := w.AccountWith("jansen", func(a *wire.Account) { a.Quota = 700_000 })
		w.setMirror(wire.SetMirror{Keep: "1d", Password: his})
		w.Mail(2) // these are in the backup
		w.until("01:00")
		w.Offline("jansen")
		w.Mail(3) // these came before it, and are not
		w.until("02:00")
		backup := time.Now()
		w.until("08:00")
		w.Online("jansen")
		for range 7 { // more than his quota
			w.Sleep(time.Hour)
			w.ok("post", w.Post(w.Write(300_000, "jansen"), w.Write(20_000, "jansen")))
		}
		w.until("16:00")
		before := s.Got()
		w.Offline("jansen")
		w.Mail(1) // this one waits
		w.Sleep(10 * time.Minute)
		s.restore(backup)

		if _, err := w.askAgain(wire.SendMirror{Password: "the operator guesses"}); mail.KindOf(err) != mail.Invalid {
			w.Errorf("another password: %v", err)
		}
		w.sendAgain(backup, wire.MirrorCount{Send: 17, Waiting: 1})
		w.Sleep(10 * time.Second)
		if m := w.mirror(); m.Sending.State != wire.SendingRuns || m.Sending.Done < 4 || m.Sending.Done > 5 {
			w.Errorf("while his server is away: %+v", m.Sending)
		}
		w.ok("post", w.Post(w.Write(300_000, "jansen"))) // there is room for new mail
		w.Online("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Minute)
		after := s.Got()
		if len(before) != 19 || len(after) != 21 {
			w.Fatalf("he had %d letters, and has %d", len(before), len(after))
		}
		for _, was := range before {
			if !slices.ContainsFunc(after, func(is Delivery) bool {
				return is.From == was.From && is.To == was.To && bytes.Equal(is.Data, was.Data)
			}) {
				w.Errorf("letter %d is not as it was", was.Letter)
			}
		}
		if got, err := w.askAgain(wire.SendMirror{Password: his, Since: backup, Until: backup.Add(14 * time.Hour)}); err != nil || got != (wire.MirrorCount{SentBefore: 17}) {
			w.Errorf("asked twice: %+v, %v", got, err)
		}
	})
}

// The power fails between any two steps of making copies, and of sending them.
func TestAPowerFailureLosesNoCopyAndDoublesNone(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	for steps := range 12 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			if steps > 1 {
				tier.NoRace(t)
			}
			t.Parallel()
			StoryOf(t, uint64(steps), cheapPasswords, func(w *World) {
				s, began := w.Account("jansen"), time.Now()
				w.setMirror(wire.SetMirror{Password: his})
				w.Offline("jansen")
				w.Mail(2)
				w.CrashAfter(1 + steps)
				w.TryMail(4)
				w.Crash()
				w.Restart()
				q, _, err := w.cluster.rows().Queue(spool.AccountQueue("jansen"))
				if m := w.mirror(); err != nil || m.Copies != q.Messages || m.Missed != 0 {
					w.Fatalf("%d messages, %v, and %+v", q.Messages, err, m)
				}
				w.Online("jansen")
				w.nas.Login("jansen")
				w.Sleep(time.Minute)
				w.Offline("jansen")
				s.restore(began)
				w.CrashAfter(1 + 2*steps)
				w.askAgain(wire.SendMirror{Password: his})
				w.Sleep(time.Second)
				w.Crash()
				w.Restart()
				if _, err := w.askAgain(wire.SendMirror{Password: his}); err != nil {
					w.Fatalf("%v", err)
				}
				w.Online("jansen")
				w.Sleep(45 * time.Minute)
				if got := len(s.Got()); int64(got) != q.Messages {
					w.Errorf("he has %d of %d letters", got, q.Messages)
				}
			})
		})
	}
}

func TestNoCopyIsReadWithoutItsPasswordOrAnHourAfterItsTime(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	StoryOf(t, 1, cheapPasswords, func(w *World) {
		w.Account("jansen")
		w.until("00:10")
		w.setMirror(wire.SetMirror{Password: his})
		w.Mail(1)
		w.setMirror(wire.SetMirror{Keep: "6h"})
		w.Mail(1)
		w.setMirror(wire.SetMirror{Keep: "1h"}) // that is for new mail
		w.Sleep(time.Minute)
		l, disk := w.steal(), w.cluster.nodes[0]
		if bytes.Contains(l.backup, []byte("of letter")) || bytes.Contains(l.backup, []byte("Subject")) || l.reads(disk, "the operator guesses") != nil {
			w.breaks(11, "delivered mail can be read without the password")
		}
		for _, at := range []struct {
			clock   string
			copies  int64
			letters []int
		}{{"02:09", 2, []int{1, 2}}, {"02:12", 1, []int{1, 2}}, {"03:01", 1, []int{2}}, {"06:09", 1, []int{2}}, {"07:01", 0, nil}} {
			w.until(at.clock)
			if got, m := l.reads(disk, his), w.mirror(); !slices.Equal(got, at.letters) || m.Copies != at.copies {
				w.breaks(11, "there are %d copies, and an old backup gives letters %v", m.Copies, got)
			}
		}
		w.must("usage export", func(ctx context.Context, c *client.Client) error {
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

// The log is so large that nothing would cut it. One letter waits for longer than the log is kept.
func TestDeliveredMailLeavesTheDiskInTime(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	StoryOf(t, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Node.Raft.SnapshotBytes, c.Node.Raft.RetainBytes = 16<<20, 16<<20
	}, func(w *World) {
		where := func(letter int) (names []string) {
			for name, text := range w.cluster.nodes[0].files(dataDir) {
				if bytes.Contains(text, fmt.Appendf(nil, "line 3 of letter %d\r\n", letter)) {
					names = append(names, path.Dir(name))
				}
			}
			return names
		}
		w.Account("jansen")
		w.Account("away")
		w.Offline("away")
		w.Mail(1)
		w.Sleep(5 * time.Hour)
		if where(1) == nil {
			w.Fatalf("without a mirror the log is not kept, or the story does not find it")
		}
		w.setMirror(wire.SetMirror{Keep: "1d", Password: his})
		w.Mail(1)
		w.ok("post", w.Post(w.Write(100_000, "away")))
		w.Sleep(5 * time.Minute)
		w.Mail(1)
		w.Sleep(4*time.Hour - 5*time.Minute)
		if left := slices.Concat(where(1), where(2), where(4)); len(left) > 0 || w.warned("keep_time") {
			w.breaks(11, "delivered mail stands in clear in %v", left)
		}
		w.Crash()
		w.Restart()
		w.Online("away")
		w.Sleep(2 * time.Hour)
		if left := where(3); len(left) > 0 || len(w.Server("away").Got()) != 1 {
			w.Errorf("what had waited is in %v", left)
		}
		if got, err := w.askAgain(wire.SendMirror{DryRun: true}); err != nil || got.Send != 2 {
			w.Errorf("%+v, %v", got, err)
		}
	})
}

// The power fails between any two steps of ending a file of the log for its age, and of cutting it.
func TestAPowerFailureWhileTheLogIsCutForItsAge(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for steps := range 40 {
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			t.Parallel()
			StoryOf(t, uint64(steps), func(c *config.Config) {
				cheapPasswords(c)
				c.Node.Raft.Retention = 4 * time.Minute
			}, func(w *World) {
				s := w.Account("jansen")
				w.Offline("jansen")
				w.setMirror(wire.SetMirror{Password: his})
				w.Mail(2)
				w.Sleep(time.Duration(steps%2) * 150 * time.Second)
				w.CrashAfter(1 + steps/2)
				w.Sleep(2 * time.Minute)
				w.Crash()
				w.Restart()
				w.Mail(1)
				w.Sleep(4 * time.Minute)
				w.Online("jansen")
				w.nas.Login("jansen")
				w.Sleep(time.Second)
				if m := w.mirror(); len(s.Got()) != 3 || m.Copies != 3 || w.warned("keep_time") {
					w.Errorf("%d letters, %+v", len(s.Got()), m)
				}
			})
		})
	}
}

func TestANodeThatWasAwayDestroysTheOldKeyAndGetsTheNew(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Node.Raft.Retention = 8 * time.Minute
	}, func(w *World) {
		const old = "what he had at first"
		s, away := w.Account("jansen"), w.cluster.nodes[2]
		w.setMirror(wire.SetMirror{Password: old})
		w.Mail(1)
		w.Sleep(time.Minute)
		l := w.steal()
		if got := l.reads(away, old); len(got) != 1 {
			w.Fatalf("the password opens %v", got)
		}
		away.Crash()
		w.Sleep(time.Minute)
		began := time.Now()
		w.setMirror(wire.SetMirror{Password: his, Destroy: true})
		w.Sleep(time.Second)
		if a, b := l.reads(w.cluster.nodes[0], old), l.reads(w.cluster.nodes[1], old); a != nil || b != nil {
			w.breaks(11, "the old password opens %v and %v", a, b)
		}
		w.Mail(2)
		w.Sleep(9 * time.Minute) // the log that it has missed is gone
		if m := w.mirror(); !slices.Equal(m.Unconfirmed, []string{"node3"}) || m.Copies != 2 || !w.warned("node node3 has not confirmed") {
			w.Errorf("while it is away: %+v", m)
		}
		away.Restart()
		if got := l.reads(away, old); got != nil {
			w.breaks(11, "it serves, and the old password opens %v", got)
		}
		w.Sleep(2 * time.Minute)
		if m := w.mirror(); m.Unconfirmed != nil || w.warned("mirror") {
			w.Errorf("when it is back: %+v", m)
		}

		if _, err := w.cluster.leader().life.node.Cluster().Downgrade(context.Background(), "op"); mail.KindOf(err) != mail.Conflict {
			w.Errorf("a downgrade: %v", err)
		}

		// Neither key nor copies depend on the node that made them.
		w.cluster.nodes[0].Crash()
		w.Sleep(time.Minute)
		s.restore(began)
		w.ok("mirror send", away.operate(func(ctx context.Context, c *client.Client) error {
			_, err := c.SendMirror(ctx, mirrored, wire.SendMirror{Password: his})
			return err
		}))
		w.Sleep(time.Minute)
		if got := s.Letters(); !slices.Equal(got, []int{1, 2, 3}) {
			w.Errorf("he has letters %v", got)
		}
	})
}

// As after a restore: the rows are there, and the part outside them is not.
func TestMailIsTakenThoughNoCopyCanBeMade(t *testing.T) {
	StoryOf(t, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Mirror.MaxBytes = 10 << 10
	}, func(w *World) {
		s := w.Account("jansen")
		w.setMirror(wire.SetMirror{Password: his})
		w.ok("post", w.Post(w.Write(600, "jansen"), w.Write(20_000, "jansen")))
		w.Sleep(time.Second)
		w.Stop()
		w.ok("lose the keys", w.cluster.nodes[0].disk.Remove(path.Join(dataDir, "mirror/keys")))
		w.Start()
		w.Mail(1)
		w.Sleep(time.Second)
		if m := w.mirror(); m.State != wire.MirrorNoKey || m.Copies != 1 || m.Missed != 2 || len(s.Got()) != 3 || !w.warned("has the key for the mirror of jansen.example") {
			w.Errorf("%+v", m)
		}
		w.must("account explain", func(ctx context.Context, c *client.Client) error {
			e, err := c.ExplainTo(ctx, "jansen", "en", false, false)
			if !slices.ContainsFunc(e.Checks, func(c wire.Check) bool {
				return c.Name == "mirror" && strings.Contains(c.Says, "is not copying your mail")
			}) {
				w.Errorf("he is told %+v", e.Checks)
			}
			return err
		})
		w.setMirror(wire.SetMirror{Password: his, Destroy: true})
		w.Mail(1)
		w.Sleep(time.Second)
		if m := w.mirror(); m.State != wire.MirrorOn || m.Copies != 1 || m.Missed != 0 || w.warned("mirror") {
			w.Errorf("with a new password: %+v", m)
		}
	})
}

func TestPasswordsOfAMirrorCannotBeGuessed(t *testing.T) {
	tier.LongUnderRace(t)
	StoryOf(t, 1, cheapPasswords, func(w *World) {
		w.Account("jansen")
		w.setMirror(wire.SetMirror{Password: his})
		for i := range 10 {
			if _, err := w.askAgain(wire.SendMirror{Password: fmt.Sprint("guess ", i)}); mail.KindOf(err) != mail.Invalid {
				w.Fatalf("guess %d: %v", i, err)
			}
		}
		w.Crash()
		w.Restart()
		if _, err := w.askAgain(wire.SendMirror{Password: his}); mail.KindOf(err) != mail.Limit {
			w.Errorf("the eleventh: %v", err)
		}
		w.Sleep(15 * time.Minute)
		w.sendAgain(time.Time{}, wire.MirrorCount{})
	})
}

// What the filter keeps from him does not come by way of the mirror; what he has released does.
func TestOnlyReleasedMailIsMirrored(t *testing.T) {
	StoryOf(t, 1, cheapPasswords, func(w *World) {
		w.Account("jansen")
		w.Offline("jansen")
		w.setMirror(wire.SetMirror{Password: his})
		w.keeps("jansen", "first")
		w.keeps("jansen", "second")
		if m := w.mirror(); m.Copies != 0 || m.Missed != 0 {
			w.Errorf("in quarantine: %+v", m)
		}
		w.must("quarantine release", func(ctx context.Context, c *client.Client) error {
			_, err := c.ActOnQuarantine(ctx, wire.Action{Action: "release", All: true}, nil)
			return err
		})
		w.sendAgain(time.Time{}, wire.MirrorCount{Waiting: 2})
		if got, err := w.askAgain(wire.SendMirror{Password: his, Again: true}); err != nil || got.Send != 2 {
			w.Fatalf("%+v, %v", got, err)
		}
		w.Sleep(time.Second)
		var order []string
		var err error
		for m := range w.cluster.rows().Messages(spool.AccountQueue("jansen"), 0, &err) {
			text, err := w.cluster.rows().ReadSmall(&m)
			w.ok("read a message", err)
			_, subject, _ := strings.Cut(string(text), "Subject: ")
			order = append(order, strings.Fields(subject)[0])
		}
		if err != nil || strings.Join(order, " ") != "first second first second" {
			w.Errorf("his queue has %v, %v", order, err)
		}
	})
}

// His server was away for long, so ordinary mail has most of his room when he asks.
func TestCopiesWaitForRoomAndLeaveSomeForNewMail(t *testing.T) {
	StoryOf(t, 1, cheapPasswords, func(w *World) {
		s, began := w.AccountWith("jansen", func(a *wire.Account) { a.Quota = 100_000 }), time.Now()
		w.setMirror(wire.SetMirror{Password: his})
		w.ok("post", w.Post(w.Write(35_000, "jansen")))
		w.Sleep(time.Second)
		w.ok("post", w.Post(w.Write(70_000, "jansen")))
		w.Sleep(time.Second)
		w.Offline("jansen")
		s.restore(began)
		w.ok("post", w.Post(w.Write(60_000, "jansen")))
		w.sendAgain(began, wire.MirrorCount{Send: 2, Waiting: 1})
		w.Sleep(time.Minute)
		late := w.Write(30_000, "jansen")
		if w.ok("post", w.Post(late)); !late.Taken() {
			w.Errorf("new mail hears %s", late.Said())
		}
		w.Online("jansen")
		w.Sleep(6 * time.Minute)
		if m := w.mirror(); m.Sending.State != wire.SendingFinished || m.Sending.Done != 2 || len(s.Got()) != 4 {
			w.Errorf("he has %v; %+v", s.Letters(), m.Sending)
		}
	})
}

func TestANodeWithoutAMajorityDestroysKeysInTime(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, cheapPasswords, func(w *World) {
		w.Account("jansen")
		w.setMirror(wire.SetMirror{Keep: "1h", Password: his})
		w.Mail(1)
		l, last := w.steal(), w.cluster.nodes[0]
		for _, n := range w.cluster.nodes {
			n.Stop()
		}
		last.Boot()
		if got := l.reads(last, his); len(got) != 1 {
			w.Fatalf("the password opens %v", got)
		}
		w.Sleep(2 * time.Hour)
		if got := l.reads(last, his); got != nil {
			w.breaks(11, "after two hours the password opens %v", got)
		}
		w.cluster.nodes[1].Boot()
		w.cluster.nodes[2].Start()
	})
}
