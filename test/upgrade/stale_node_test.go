package upgrade

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A node that restarts with stale data or a wrong clock either reports the problem or is unaffected. The cluster
// keeps all its mail.
func TestNodesWithStaleDataOrWrongClock(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	tc.addCustomer(t, "127.0.0.1:1") // unreachable, so the mail stays queued
	tc.transferLeadership(t, tc[0])
	snd := &sender{ledger: newLedger(), nodes: tc, rnd: rand.New(rand.NewPCG(3, 4))}
	defer snd.quit()

	t.Run("old data", func(t *testing.T) { tc.testStaleData(t, snd) })
	tc[2].Stop()
	tc[2].useBuild(buildNext)
	for _, skew := range []string{"1h", "-1h"} {
		t.Run("a clock that is wrong by "+skew, func(t *testing.T) {
			tc[2].skewClock(skew)
			tc[2].Start()
			tc.waitHealthy(t)
			tc[2].Stop()
		})
	}
	t.Run("a clock that is too wrong", tc.testWrongClock)
	t.Run("a token that has expired", tc.testExpiredToken)

	tc.waitHealthy(t)
	if got := tc.agreedStatus(t); got.Messages != 20 {
		t.Errorf("of 20 messages %d are there; %v", got.Messages, snd.ledger.violations)
	}
}

// testStaleData restarts a node from a copy of its data directory that predates some accepted mail.
func (tc testCluster) testStaleData(t *testing.T, snd *sender) {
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
}

// testWrongClock starts a node whose clock is so far behind that its own certificate is not valid yet.
func (tc testCluster) testWrongClock(t *testing.T) {
	s := tc[2]
	s.skewClock("-3h")
	s.Launch()
	harness.Retry(t, "the node reports that its clock is wrong", func() error {
		err := s.Readyz()
		if err == nil {
			t.Fatal("it is ready")
		}
		if !strings.Contains(err.Error(), "too early); check NTP on this node") {
			return fmt.Errorf("%w\n%s", err, s.Log().Tail(5))
		}
		return nil
	})
	s.Stop()
	s.skewClock("")
	s.Start()
	tc.waitHealthy(t)
}

func (tc testCluster) testExpiredToken(t *testing.T) {
	s := newServer(t, 5)
	s.useBuild(buildNext)
	s.skewClock("90m")
	expectContains(t, s.expectStartFailure("--join", tc[0].PeerAddr(), "--token", tc[0].JoinToken()), "the token expired at", `"bsmtpd cluster token"`)
}
