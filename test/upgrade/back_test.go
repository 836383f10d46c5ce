package upgrade

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The way forward from the release before and back, as doc/howto/upgrade.md tells
// it, with mail that comes, is removed and fails on the way. In the end all of it arrives.

func TestAServerGoesBackToTheReleaseBefore(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, older)
	f := newFleet(t, 1, older)
	s, x := f[0], f.waiting(t)
	x.some(10)
	s.Stop()
	s.use(this)
	s.Start()
	f.onlyNewer(t, x)
	s.Stop()
	s.sifted(t, x.l)
	s.Start()
	x.some(1)

	s.Kill() // what was not flushed stands in the log alone
	s.use(older)
	wantWords(t, s.refuses(), "has format 7 and this build reads format 3", `see "Upgrade"`)
	for range 2 { // a second time does no harm
		f.downgrade(t, s)
	}
	s.sound(t, older, this)
	s.Start()
	x.some(10)
	f.arrives(t, x)

	// And forward again.
	s.Stop()
	s.use(this)
	s.Start()
	x.some(10)
	f.arrives(t, x)
	s.Stop()
	s.sound(t, this)
}

func TestAClusterGoesBackToTheReleaseBefore(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, older)
	f := newFleet(t, 3, older)
	x := f.waiting(t)
	x.some(10)
	f.replace(t, this, func(*server) {})
	f.onlyNewer(t, x)

	// Who forgets the first step hears of it.
	f[2].Stop()
	r := f[2].Try("spool", "downgrade", "--config", f[2].Config)
	if r.Code == 0 {
		t.Fatal("it was not refused:", r.Output())
	}
	wantWords(t, r.Output(), "nothing was changed", `run "bsmtpd cluster downgrade" while all nodes are up`)
	f[2].Start()
	f.settled(t)

	f[0].CLI("cluster", "downgrade")
	x.some(10)
	f.replace(t, older, func(s *server) {
		f.downgrade(t, s)
		s.sound(t, older, this)
	})
	x.some(10)
	f.arrives(t, x)
	f.replace(t, this, func(*server) {})
	f.onlyNewer(t, x)
	f.arrives(t, x)
	for _, s := range f {
		s.Stop()
		s.sound(t, this)
	}
}

// waiting is a customer whose mail waits until arrives is called.
func (f fleet) waiting(t *testing.T) *sender {
	l := newLedger()
	f.jansen(t, l.customer(t))
	f.suspend(t)
	x := &sender{l: l, fleet: f, rnd: rand.New(rand.NewPCG(5, 6))}
	t.Cleanup(x.hangUp)
	return x
}

func (f fleet) suspend(t *testing.T) {
	if err := f[0].API.Suspend(t.Context(), wire.Suspension{Scope: "account/jansen", Reason: "later"}); err != nil {
		t.Fatal(err)
	}
}

func (x *sender) some(count int) {
	for range count {
		x.send()
	}
	x.hangUp()
}

// onlyNewer does what the release before does not know: mail goes into the trash as only
// this one has it, logins come with their time, and somebody is blocked.
func (f fleet) onlyNewer(t *testing.T, x *sender) {
	t.Helper()
	s := f[len(f)-1]
	harness.Retry(t, "the new commands are in use", func() error {
		c, err := s.API.Cluster(t.Context())
		if err == nil && c.Speaks < 4 {
			err = fmt.Errorf("%+v", c)
		}
		return err
	})
	if _, err := s.API.SendLogin(t.Context(), wire.LoginEvent{Login: "jansen", Address: "127.0.0.1", Session: "one"}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.API.PutEntry(t.Context(), wire.ListPut{ListEntry: wire.ListEntry{Whom: "spammer@example.net", Account: "jansen"}}); err != nil {
		t.Fatal(err)
	}
	x.some(10)
	filter := &wire.Filter{Account: "jansen"}
	if p, err := s.API.Act(t.Context(), wire.Action{Action: "remove", Filter: filter}, nil); err != nil || p.Done < 10 {
		t.Fatal(p, err)
	}
	x.some(10)
}

// sifted brings mail into the directory of a stopped server as the filter does: with header
// fields for its customer, and into his quarantine.
func (s *server) sifted(t *testing.T, l *ledger) {
	t.Helper()
	n, err := cluster.Open(host.System(), cluster.Options{Dir: s.Data, Node: s.Name(), Settings: machine.DefaultSettings(),
		Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, q := range []spool.QueueName{spool.AccountQueue("jansen"), spool.QuarantineQueue("jansen")} {
		for range 3 {
			number := l.number()
			body := fmt.Sprintf("X-Number: %d\r\n\r\nHello\r\n", number)
			c := spool.EnqueueFiltered{
				Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "a@sender.example"}, Size: int64(len(body)),
					Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "info@jansen.example"}}}}},
				Copies: []spool.Copy{{PrependHeaders: "X-Verdict: tried\r\n", Expires: mail.At(time.Now().Add(time.Hour)), QuarantineLimit: 1 << 20}}}
			if got, err := n.StoreMessage(t.Context(), intake.Message{Mail: c}, strings.NewReader(body), nil); err != nil || got.ID == 0 {
				t.Fatal(got, err)
			}
			l.stored[number]++
		}
		if row, _, err := n.Spool().Queue(q); err != nil || row.Messages < 3 {
			t.Fatalf("the filter's mail is not in %s: %+v, %v", q, row, err)
		}
	}
}

// arrives brings back what was removed, and waits for all.
func (f fleet) arrives(t *testing.T, x *sender) {
	t.Helper()
	all := &wire.Filter{Account: "jansen", State: "trash"}
	if p, err := f[0].API.Act(t.Context(), wire.Action{Action: "requeue", Filter: all}, nil); err != nil || p.Failed > 0 {
		t.Fatal(p, err)
	}
	if err := f[0].API.Resume(t.Context(), "account/jansen"); err != nil {
		t.Fatal(err)
	}
	x.l.audit(t)
	f.suspend(t)
}

// replace changes the build of one node after the other, the leader last.
func (f fleet) replace(t *testing.T, build string, stopped func(*server)) {
	t.Helper()
	last := f.leader(t)
	order := append(slices.DeleteFunc(slices.Clone(f), func(s *server) bool { return s == last }), last)
	for _, s := range order {
		s.Stop()
		stopped(s)
		s.use(build)
		s.Start()
		f.settled(t)
	}
}

// downgrade is said to this build, whatever the node runs.
func (f fleet) downgrade(t *testing.T, s *server) {
	t.Helper()
	harness.MustRun(t, program(t, this), "spool", "downgrade", "--config", s.Config)
}

// sound lets builds verify the directory.
func (s *server) sound(t *testing.T, builds ...string) {
	t.Helper()
	for _, build := range builds {
		r := harness.Run(t, "", "env", "BSMTPD_NODE_NAME="+s.Name(), program(t, build), "spool", "verify", "--data", s.Data)
		if r.Code != 0 {
			t.Errorf("%s is not sound for %s: exit code %d\n%s", s.Name(), build, r.Code, r.Output())
		}
	}
}
