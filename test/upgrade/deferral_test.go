package upgrade

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// startUnfinalized starts the previous release on the data of release 1.1.0, whose protocol version stays in use.
func startUnfinalized(t *testing.T, f fixture) (testCluster, *receiver) {
	t.Helper()
	d := f.load(t)
	r := d.newReceiver(t, d.Messages)
	tc := d.newCluster(t, buildPrevious, r.sink)
	tc.startAll(t)
	tc.waitProtocol(t, 24)
	return tc, r
}

// A cluster below the previous release's protocol version is upgraded under load. Upgraded nodes only replicate, while
// the others accept mail under any leader. They deliver it when one of them leads, because the leader schedules all
// deliveries. Every accepted message and every DSN arrives once.
func TestRollingUpgradeOfOlderDataDefersMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc, r := startUnfinalized(t, unfinalizedCluster)
	f, l := addFeatures(t, tc, r.ledger, r.sink), r.ledger
	stop := l.startSenders(t, tc, 3, true)

	for _, build := range []build{buildCurrent, buildPrevious, buildCurrent} { // the first node can be rolled back
		tc.upgrade(t, tc[2], build)
		tc.transferLeadership(t, tc[2])
	}
	tc.upgrade(t, tc[1], buildCurrent)
	r.resumeDelivery(t, tc[0])
	var local []int
	for _, leader := range []*server{tc[2], tc[0]} { // the new build, then the old one
		tc.transferLeadership(t, leader)
		for _, s := range tc[1:] {
			s.expectDeferral(t, l, tc[0])
			if _, reply := s.relay(l); !deferred(reply) {
				t.Errorf("the relay of %s replied %q", s.Name(), reply)
			}
			local = append(local, s.sendmail(t, l))
		}
		l.newSender(tc[:1]).sendN(5)
	}
	stopLeading := tc[0].keepLeading(t)
	f.sendEveryKind(t, tc[0])
	stopLeading()
	for _, s := range tc[1:] {
		s.expectNoDelivery(t)
	}
	tc.waitProtocol(t, 24)

	tc.upgrade(t, tc[0], buildCurrent)
	tc.waitProtocol(t, machine.ProtocolVersion)
	for _, number := range local {
		l.expect(number, customerAddress)
	}
	for _, s := range tc {
		f.sendEveryKind(t, s)
		s.expectNoDeferralWarning(t)
	}
	stop()
	f.releaseAll(t, tc[2])
	l.audit(t, tc)
	tc.stopAndCompare(t)
}

// Two nodes with the current build replace one whose data is below the previous release's protocol version. They copy
// its mail, and deliver it once the old node is removed.
func TestRemovingTheLastOldNodeEndsTheDeferral(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc, r := startUnfinalized(t, unfinalizedNode)
	old := tc[0]
	for number := 2; number <= 3; number++ {
		s := newServer(t, number)
		s.enableFeatures(r.sink)
		s.Set(fixtureSettings)
		s.Start("--join", old.PeerAddr(), "--token", tc[len(tc)-1].JoinToken())
		tc = append(tc, s)
		tc.waitHealthy(t)
	}
	old.Stop()
	tc = tc[1:]
	for _, s := range tc {
		s.expectDeferral(t, r.ledger, old)
		expectContains(t, s.Try("backup", "create", "--repo", t.TempDir()).Stderr, "until all nodes are upgraded")
	}

	tc[0].CLI("cluster", "remove", old.Name())
	tc.waitProtocol(t, machine.ProtocolVersion)
	for _, s := range tc {
		r.newSender(testCluster{s}).sendN(5)
		s.expectNoDeferralWarning(t)
	}
	r.resumeDelivery(t, tc[0])
	r.audit(t, tc)
	tc.stopAndCompare(t)
}

// No account moves to or from a cluster below the previous release's protocol version.
func TestMoveWithOlderDataIsRefused(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc, _ := startUnfinalized(t, unfinalizedNode)
	old, current := tc[0], newTestCluster(t, 1, buildCurrent)[0]
	current.CLI("account", "add", "visser")
	const advice = `upgrade the older cluster first, and run "bsmtpd cluster finalize" there`
	expectContains(t, current.Try(moveTo(old, "visser")...).Stderr, "nothing was changed", "and the destination 24", advice)
	expectContains(t, old.Try(moveTo(current, "jansen")...).Stderr, "nothing was changed", "the source has protocol version 24", advice)
}

// keepLeading returns the leadership to the node whenever it has lost it, as can happen on a busy machine, until stop is
// called.
func (s *server) keepLeading(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for host.Sleep(ctx, 5*time.Second) == nil {
			s.Try("cluster", "transfer", s.Name()) // it has no effect on the leader
		}
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// expectDeferral checks that the node defers small and large messages, refuses changes with a temporary error, and
// names the outdated members in its status.
func (s *server) expectDeferral(t *testing.T, l *ledger, outdated ...*server) {
	t.Helper()
	for _, lines := range []int{1, largeLines} {
		_, message := l.newMessage(fromHeader, lines)
		if reply := s.offer(customerAddress, message); !deferred(reply) {
			t.Errorf("%s replied %q to a message of %d lines", s.Name(), reply, lines)
		}
	}
	if _, err := s.API.AddAccount(t.Context(), wire.Account{Login: "early"}); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("adding an account on %s returned %v", s.Name(), err)
	}
	harness.Retry(t, s.Name()+" warns that it defers mail", func() error {
		status, err := s.API.Status(t.Context())
		if err != nil {
			return err
		}
		for _, warning := range status.Warnings {
			unnamed := func(member *server) bool { return !strings.Contains(warning, member.Name()) }
			if strings.Contains(warning, wire.OldMembers) && !slices.ContainsFunc(outdated, unnamed) {
				return nil
			}
		}
		return fmt.Errorf("its warnings are %q", status.Warnings)
	})
}

func (s *server) expectNoDeferralWarning(t *testing.T) {
	t.Helper()
	harness.Until(t, s.Name()+" no longer warns that it defers mail", func() bool {
		return !strings.Contains(s.CLI("status", "-o", "json"), wire.OldMembers)
	})
}

var noBytesDelivered = regexp.MustCompile(`(?m)^bsmtpd_delivery_body_bytes_total 0$`)

// expectNoDelivery checks that the node has sent no mail since it started.
func (s *server) expectNoDelivery(t *testing.T) {
	t.Helper()
	if !noBytesDelivered.MatchString(s.Metrics()) {
		t.Errorf("%s has delivered mail", s.Name())
	}
}
