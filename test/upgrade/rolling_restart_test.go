package upgrade

import (
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The nodes are restarted one at a time under load. The current leader goes next whenever it has not been restarted
// yet.
func TestARollingRestartRefusesLosesAndDoublesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	l := newLedger()
	tc.addCustomer(t, l.startSink(t))
	stop := l.startSenders(t, tc, 8, false)
	remaining := slices.Clone(tc)
	for len(remaining) > 0 {
		time.Sleep(time.Second) // let the load reach every node
		s := tc.leader(t)
		i := slices.Index(remaining, s)
		if i < 0 {
			i, s = 0, remaining[0]
		}
		remaining = slices.Delete(remaining, i, i+1)
		tc.stopGracefully(t, s)
		s.Start()
		tc.waitHealthy(t)
	}
	stop()
	l.audit(t, tc)
}

// stopGracefully sends SIGTERM and checks the order of the shutdown. The node must report that it is not ready, and
// give up leadership, before it refuses connections.
func (tc testCluster) stopGracefully(t *testing.T, s *server) {
	t.Helper()
	start := time.Now()
	s.Process().Signal(syscall.SIGTERM)
	for {
		c, err := net.Dial("tcp", s.SMTP())
		if err != nil {
			break
		}
		c.Close()
		if time.Since(start) > harness.Timeout {
			t.Fatal("it goes on taking connections")
		}
	}
	if err := s.Readyz(); err == nil {
		t.Errorf("%s refuses connections while it says that it is ready", s.Name())
	}
	for _, other := range tc {
		if other == s {
			continue
		}
		c, err := other.API.Status(t.Context())
		if err != nil || c.Leader == s.Name() {
			t.Errorf("%s refuses connections, and still leads as %s sees it (%v)", s.Name(), other.Name(), err)
		}
	}
	if code := s.Wait(); code != 0 {
		t.Fatalf("%s: exit code %d\n%s", s.Name(), code, s.Log())
	}
	t.Logf("%s was gone after %s", s.Name(), time.Since(start).Round(time.Millisecond))
}
