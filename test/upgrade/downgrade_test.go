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

// A standalone server is upgraded from protocol version 1 and downgraded again, as doc/howto/upgrade.md describes.
// Mail is accepted and removed along the way, and all of it is delivered in the end.

func TestServerDowngrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildPreFilter)
	tc := newTestCluster(t, 1, buildPreFilter)
	s, snd := tc[0], tc.newSuspendedCustomer(t)
	snd.sendN(10)
	s.Stop()
	s.useBuild(buildCurrent)
	s.Start()
	tc.useNewFeatures(t, snd)
	s.Stop()
	s.storeFilteredMail(t, snd.ledger)
	s.Start()
	snd.sendN(1)

	s.Kill() // unflushed changes now exist only in the Raft log
	s.useBuild(buildPreFilter)
	expectContains(t, s.expectStartFailure(), "has format 7 and this build reads format 3", `see "Upgrade"`)
	for range 2 { // the downgrade is idempotent
		tc.downgrade(t, s)
	}
	s.verifyDataDir(t, buildPreFilter, buildCurrent)
	s.Start()
	snd.sendN(10)
	tc.deliverAll(t, snd)

	// Upgrade again.
	s.Stop()
	s.useBuild(buildCurrent)
	s.Start()
	snd.sendN(10)
	tc.deliverAll(t, snd)
	s.Stop()
	s.verifyDataDir(t, buildCurrent)
}

func TestClusterDowngrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildPreFilter)
	tc := newTestCluster(t, 3, buildPreFilter)
	snd := tc.newSuspendedCustomer(t)
	snd.sendN(10)
	tc.rollOut(t, buildCurrent, func(*server) {})
	tc.useNewFeatures(t, snd)

	// Skipping "cluster downgrade" produces an error that explains what to do.
	tc[2].Stop()
	r := tc[2].Try("spool", "downgrade", "--config", tc[2].Config)
	if r.Code == 0 {
		t.Fatal("it was not refused:", r.Output())
	}
	expectContains(t, r.Output(), "nothing was changed", `run "bsmtpd cluster downgrade" while all nodes are up`)
	tc[2].Start()
	tc.waitHealthy(t)

	tc[0].CLI("cluster", "downgrade")
	snd.sendN(10)
	tc.rollOut(t, buildPreFilter, func(s *server) {
		tc.downgrade(t, s)
		s.verifyDataDir(t, buildPreFilter, buildCurrent)
	})
	snd.sendN(10)
	tc.deliverAll(t, snd)
	tc.rollOut(t, buildCurrent, func(*server) {})
	tc.useNewFeatures(t, snd)
	tc.deliverAll(t, snd)
	for _, s := range tc {
		s.Stop()
		s.verifyDataDir(t, buildCurrent)
	}
}

// newSuspendedCustomer adds a customer whose mail stays queued until deliverAll is called, and returns a sender for
// it.
func (tc testCluster) newSuspendedCustomer(t *testing.T) *sender {
	l := newLedger()
	tc.addCustomer(t, l.startCustomer(t))
	tc.suspend(t)
	snd := &sender{ledger: l, nodes: tc, rnd: rand.New(rand.NewPCG(5, 6))}
	t.Cleanup(snd.quit)
	return snd
}

func (tc testCluster) suspend(t *testing.T) {
	if err := tc[0].API.Suspend(t.Context(), wire.Suspension{Scope: "account/jansen", Reason: "later"}); err != nil {
		t.Fatal(err)
	}
}

func (s *sender) sendN(count int) {
	for range count {
		s.send()
	}
	s.quit()
}

// useNewFeatures creates data that protocol version 1 does not support: trash entries in the newer format, a login
// with a timestamp, and a blocklist entry.
func (tc testCluster) useNewFeatures(t *testing.T, snd *sender) {
	t.Helper()
	s := tc[len(tc)-1]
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
	snd.sendN(10)
	filter := &wire.Filter{Account: "jansen"}
	if p, err := s.API.Act(t.Context(), wire.Action{Action: "remove", Filter: filter}, nil); err != nil || p.Done < 10 {
		t.Fatal(p, err)
	}
	snd.sendN(10)
}

// storeFilteredMail writes mail into a stopped server's data directory as the filter would. The messages have
// per-customer header fields, and some go to the quarantine.
func (s *server) storeFilteredMail(t *testing.T, l *ledger) {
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
			number := l.nextNumber()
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
		if queue, _, err := n.Spool().Queue(q); err != nil || queue.Messages < 3 {
			t.Fatalf("the filter's mail is not in %s: %+v, %v", q, queue, err)
		}
	}
}

// deliverAll requeues removed mail, resumes delivery, waits until everything has arrived, and suspends delivery
// again.
func (tc testCluster) deliverAll(t *testing.T, snd *sender) {
	t.Helper()
	trash := &wire.Filter{Account: "jansen", State: "trash"}
	if p, err := tc[0].API.Act(t.Context(), wire.Action{Action: "requeue", Filter: trash}, nil); err != nil || p.Failed > 0 {
		t.Fatal(p, err)
	}
	if err := tc[0].API.Resume(t.Context(), "account/jansen"); err != nil {
		t.Fatal(err)
	}
	snd.ledger.audit(t)
	tc.suspend(t)
}

// rollOut restarts the nodes one at a time with the given build, the leader last.
func (tc testCluster) rollOut(t *testing.T, build string, whileStopped func(*server)) {
	t.Helper()
	last := tc.leader(t)
	order := append(slices.DeleteFunc(slices.Clone(tc), func(s *server) bool { return s == last }), last)
	for _, s := range order {
		s.Stop()
		whileStopped(s)
		s.useBuild(build)
		s.Start()
		tc.waitHealthy(t)
	}
}

// downgrade runs "spool downgrade" with the current build, whichever build the node uses.
func (tc testCluster) downgrade(t *testing.T, s *server) {
	t.Helper()
	harness.MustRun(t, binaryFor(t, buildCurrent), "spool", "downgrade", "--config", s.Config)
}

// verifyDataDir runs "spool verify" on the data directory with each of the builds.
func (s *server) verifyDataDir(t *testing.T, builds ...string) {
	t.Helper()
	for _, build := range builds {
		r := harness.Run(t, "", "env", "BSMTPD_NODE_NAME="+s.Name(), binaryFor(t, build), "spool", "verify", "--data", s.Data)
		if r.Code != 0 {
			t.Errorf("%s is not sound for %s: exit code %d\n%s", s.Name(), build, r.Code, r.Output())
		}
	}
}
