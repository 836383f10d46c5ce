package upgrade

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A standalone server is upgraded from protocol version 1 and downgraded again, as doc/howto/upgrade-older.md describes.
// Mail is accepted and removed along the way, and all of it is delivered in the end.
func TestServerDowngrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 1, buildProtocol1)
	s, snd := tc[0], tc.newSuspendedCustomer(t)
	snd.sendN(10)
	s.Stop()
	s.willDowngrade = true
	s.useBuild(buildCurrent)
	s.startAndSend(snd.ledger)
	tc.useNewFeatures(t, snd)

	s.Kill() // unflushed changes now exist only in the Raft log
	s.useBuild(buildProtocol1)
	expectContains(t, s.expectStartFailure(), "has format 7 and this build reads format 3", `see "Upgrade"`)
	for range 2 { // the downgrade is idempotent
		tc.downgrade(t, s)
	}
	s.verifyDataDir(t, buildProtocol1, buildCurrent)
	s.Start()
	snd.sendN(10)
	tc.deliverAll(t, snd)

	// Upgrade again.
	s.Stop()
	s.useBuild(buildCurrent)
	s.startAndSend(snd.ledger)
	snd.sendN(10)
	tc.deliverAll(t, snd)
	s.Stop()
	s.verifyDataDir(t, buildCurrent)
}

// A cluster is upgraded from protocol version 1, downgraded and upgraded again. After "cluster downgrade", each node
// defers new mail until it runs the old build.
func TestClusterDowngrade(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildProtocol1)
	snd := tc.newSuspendedCustomer(t)
	snd.sendN(10)
	for _, s := range tc {
		s.willDowngrade = true
	}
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
	tc.waitProtocol(t, machine.DowngradeProtocol)
	for _, s := range tc {
		s.expectDeferral(t, snd.ledger)
	}
	tc.rollOut(t, buildProtocol1, func(s *server) {
		for _, other := range tc {
			switch {
			case other == s:
			case other.build == buildProtocol1:
				snd.ledger.newSender(testCluster{other}).sendN(3)
			default:
				other.expectDeferral(t, snd.ledger)
			}
		}
		tc.downgrade(t, s)
		s.verifyDataDir(t, buildProtocol1, buildCurrent)
	})
	snd.sendN(10)
	tc.deliverAll(t, snd)
	tc.rollOut(t, buildCurrent, func(*server) {})
	tc.useNewFeatures(t, snd)
	tc[0].CLI("quarantine", "release", "--account", "jansen")
	tc.deliverAll(t, snd)
	tc.stopAndCompare(t)
}

// newSuspendedCustomer adds a customer whose mail stays queued until deliverAll is called, and returns a sender for
// it.
func (tc testCluster) newSuspendedCustomer(t *testing.T) *sender {
	l := newLedger()
	tc.addCustomer(t, l.startSink(t))
	tc.suspend(t)
	return l.newSender(tc)
}

func (tc testCluster) suspend(t *testing.T) {
	if err := tc[0].API.Suspend(t.Context(), wire.Suspension{Scope: "account/jansen", Reason: "later"}); err != nil {
		t.Fatal(err)
	}
}

// useNewFeatures creates data that protocol version 1 does not support: trash entries in the newer format, a login
// with a timestamp, a blocklist entry, messages with the filter's header fields, and quarantined mail.
func (tc testCluster) useNewFeatures(t *testing.T, snd *sender) {
	t.Helper()
	s := tc[len(tc)-1]
	tc.waitProtocol(t, machine.ProtocolVersion)
	if _, err := s.API.SendLogin(t.Context(), wire.LoginEvent{Login: "jansen", Address: "127.0.0.1", Session: "one"}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.API.PutEntry(t.Context(), wire.ListPut{Whom: "spammer@example.net", Account: "jansen"}); err != nil {
		t.Fatal(err)
	}
	snd.sendN(10)
	filter := &wire.Filter{Account: "jansen"}
	if p, err := s.API.Act(t.Context(), wire.Action{Action: "remove", Filter: filter}, nil); err != nil || p.Done < 10 {
		t.Fatal(p, err)
	}
	s.enableFilter(t, "jansen")
	snd.sendN(10)
	for range 3 {
		snd.ledger.expect(s.sendExecutable(t, snd.ledger, customerAddress), customerAddress)
	}
	if got := s.quarantined(t, "jansen"); len(got) != 3 {
		t.Fatalf("the quarantine has %+v", got)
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
	snd.ledger.audit(t, tc)
	tc.suspend(t)
}

// downgrade runs "spool downgrade" with the current build, whichever build the node uses.
func (tc testCluster) downgrade(t *testing.T, s *server) {
	t.Helper()
	harness.MustRun(t, buildCurrent.binary(t), "spool", "downgrade", "--config", s.Config)
}
