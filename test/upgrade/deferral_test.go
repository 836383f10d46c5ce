package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// deferralWarning is part of the warning of a node that defers new mail because a member is too old.
const deferralWarning = "new mail is deferred"

// The nodes are upgraded under load from a release that is older than the previous one. Upgraded nodes defer new mail
// and deliver queued mail, until the last node is upgraded. Every accepted message and every DSN arrives once.
func TestRollingUpgradeFromOlderReleaseDefersNewMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFeatures(t, buildProtocol13)
	tc, l := f.testCluster, f.ledger
	stop := l.startSenders(t, tc, 3, true)

	// The first node can be rolled back.
	for _, build := range []build{buildCurrent, buildProtocol13, buildCurrent} {
		tc.upgrade(t, tc[2], build)
		tc.transferLeadership(t, tc[2])
	}
	tc.upgrade(t, tc[1], buildCurrent)
	var local []int
	for _, leader := range []*server{tc[0], tc[2]} { // the old build, then the new one
		tc.transferLeadership(t, leader)
		for _, s := range tc[1:] {
			s.expectDeferral(t, l, tc[0])
			if _, reply := s.relay(l); !deferred(reply) {
				t.Errorf("the relay of %s replied %q", s.Name(), reply)
			}
			local = append(local, s.sendmail(t, l))
		}
		l.newSender(tc[:1]).sendN(5)
		l.waitArrived(t)
	}

	// While the old node is down, the upgraded nodes deliver its mail. They cannot queue the DSN.
	tc.suspend(t)
	bounced, message := l.newMessage(fromHeader, 10)
	tc[0].mustAccept(rejectedAddress, message)
	l.newSender(tc[:1]).sendN(5)
	tc[0].Stop()
	if err := tc[1].API.Resume(t.Context(), "account/jansen"); err != nil {
		t.Fatal(err)
	}
	l.waitArrived(t)
	l.waitRejected(t, bounced)

	// The old build can apply everything that the others have proposed. As the leader, it queues the pending DSN.
	tc[0].Start()
	tc.transferLeadership(t, tc[0])
	l.expect(bounced, senderAddress)
	f.sendEveryKind(t, tc[0])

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

// A cluster at an older protocol version is upgraded under load, and its upgraded nodes deliver what the old ones have
// deferred. The old nodes run either an older release, or the previous release without finalization.
func TestClusterAtAnOlderProtocolDeliversWhileItIsUpgraded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, old := range []build{buildProtocol23, buildPrevious} {
		t.Run(string(old), func(t *testing.T) {
			t.Parallel()
			first, protocol := old, 23
			isUnfinalized := old == buildPrevious
			if isUnfinalized {
				first, protocol = buildProtocol24, 24
			}
			f := newFeatures(t, first)
			tc, l := f.testCluster, f.ledger
			split := newSplitCustomer(t, tc[0], l)
			if isUnfinalized {
				tc.rollOut(t, buildPrevious, func(*server) {})
			}
			split.send(t)
			tc.waitProtocol(t, protocol)
			stop := l.startSenders(t, tc, 3, !isUnfinalized)

			tc.upgrade(t, tc[2], buildCurrent)
			if isUnfinalized { // the first upgraded node finalizes the earlier upgrade
				tc.waitProtocol(t, machine.PreviousProtocol)
			} else {
				tc[2].expectDeferral(t, l, tc[0], tc[1])
				moveOut := tc[2].Try("account", "move", "jansen", "--to", "http://127.0.0.1:1", "--to-token-file", tc[0].Data+"/api-token")
				expectContains(t, moveOut.Output(), "once all nodes of this cluster have been upgraded")
			}
			tc.transferLeadership(t, tc[2])
			tc.upgrade(t, tc[2], old) // it can be rolled back
			tc.upgrade(t, tc[2], buildCurrent)
			tc.upgrade(t, tc[1], buildCurrent)
			tc.transferLeadership(t, tc[2])
			split.send(t)
			expectContains(t, tc[2].Try("cluster", "finalize").Output(), "node n1 runs an older")

			tc[0].Stop()
			split.s = tc[1]
			split.deliverDeferred(t)
			tc[0].useBuild(buildCurrent)
			tc[0].Start()
			tc.waitHealthy(t)
			if isUnfinalized {
				tc[0].rollbackWindowEnd(t)
				tc[0].CLI("cluster", "finalize")
			}
			tc.waitProtocol(t, machine.ProtocolVersion)
			f.sendEveryKind(t, tc[0])
			stop()
			f.releaseAll(t, tc[2])
			l.audit(t, tc)
			tc.stopAndCompare(t)
		})
	}
}

// A node with the current build replaces a node of an older release. It defers new mail and keeps a DSN pending until
// the old node is removed.
func TestRemovingTheLastOldNodeEndsTheDeferral(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	l := newLedger()
	sink := l.startSink(t)
	tc := newTestClusterWith(t, 1, buildProtocol22, func(s *server) { s.enableFeatures(sink) })
	old := tc[0]
	tc.addCustomer(t, sink)
	tc.suspend(t)
	bounced, message := l.newMessage(fromHeader, 10)
	old.mustAccept(rejectedAddress, message)
	l.newSender(tc).sendN(5)
	for number := 2; number <= 3; number++ {
		s := newServer(t, number)
		s.enableFeatures(sink)
		s.Start("--join", old.PeerAddr(), "--token", tc[len(tc)-1].JoinToken())
		tc = append(tc, s)
		tc.waitHealthy(t)
	}
	old.Stop()
	tc = tc[1:]
	harness.Retry(t, "delivery resumes", func() error { return tc[0].API.Resume(t.Context(), "account/jansen") })
	l.waitArrived(t)
	l.waitRejected(t, bounced)
	for _, s := range tc {
		s.expectDeferral(t, l, old)
	}
	l.mu.Lock()
	if l.arrived[delivery{bounced, senderAddress}] > 0 {
		t.Error("the DSN was queued while a member could not store it")
	}
	l.mu.Unlock()

	tc[0].CLI("cluster", "remove", old.Name())
	tc.waitProtocol(t, machine.ProtocolVersion)
	for _, s := range tc {
		l.newSender(testCluster{s}).sendN(5)
		s.expectNoDeferralWarning(t)
	}
	l.expect(bounced, senderAddress)
	l.audit(t, tc)
	tc.stopAndCompare(t)
}

// expectDeferral checks that the node defers small and large messages, and that its status names the outdated members.
func (s *server) expectDeferral(t *testing.T, l *ledger, outdated ...*server) {
	t.Helper()
	for _, lines := range []int{1, largeLines} {
		_, message := l.newMessage(fromHeader, lines)
		if reply := s.offer(customerAddress, message); !deferred(reply) {
			t.Errorf("%s replied %q to a message of %d lines", s.Name(), reply, lines)
		}
	}
	harness.Retry(t, s.Name()+" warns that it defers mail", func() error {
		output := s.Try("status").Output()
		for line := range strings.Lines(output) {
			unnamed := func(member *server) bool { return !strings.Contains(line, member.Name()) }
			if strings.Contains(line, deferralWarning) && !slices.ContainsFunc(outdated, unnamed) {
				return nil
			}
		}
		return fmt.Errorf("its status is:\n%s", output)
	})
}

func (s *server) expectNoDeferralWarning(t *testing.T) {
	t.Helper()
	harness.Until(t, s.Name()+" no longer warns that it defers mail", func() bool {
		return !strings.Contains(s.CLI("status"), deferralWarning)
	})
}
