package upgrade

import (
	"os"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A node that restarts from a copy of its data directory, which predates some accepted mail, reports the problem. The
// cluster keeps all its mail.
func TestNodeWithStaleDataRecovers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	tc.addCustomer(t, "127.0.0.1:1") // unreachable, so the mail stays queued
	tc.transferLeadership(t, tc[0])
	snd := newLedger().newSender(tc)
	defer snd.quit()

	s, snapshot := tc[2], tc[2].Data+".before"
	s.Stop()
	harness.MustRun(t, "cp", "-a", s.Data, snapshot)
	s.Start()
	tc.waitHealthy(t)
	for range 20 {
		snd.send()
	}
	tc.waitHealthy(t)
	s.Kill()
	if err := os.RemoveAll(s.Data); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(snapshot, s.Data); err != nil {
		t.Fatal(err)
	}
	s.Start()
	tc.waitHealthy(t)
	expectContains(t, s.Log().String(), "this node restarted with old data", "never restore a cluster node from a disk snapshot")
	out := tc[0].CLI("cluster", "status")
	expectContains(t, out, "WARNING: this node restarted with old data", "it has since recovered the missing entries from its peers")
	if got := tc.agreedStatus(t); got.Messages != 20 {
		t.Errorf("of 20 messages %d are there; %v", got.Messages, snd.ledger.violations)
	}
}
