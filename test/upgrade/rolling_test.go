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

// One node after the other is stopped and started, the leader first each time.
func TestARollingRestartRefusesLosesAndDoublesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	f := newFleet(t, 3, this)
	l := newLedger()
	f.jansen(t, l.customer(t))
	stop := make(chan struct{})
	wg := l.senders(f, 8, stop)
	left := slices.Clone(f)
	for len(left) > 0 {
		time.Sleep(time.Second) // of load, so that every node has some
		s := f.leader(t)
		i := slices.Index(left, s)
		if i < 0 {
			i, s = 0, left[0]
		}
		left = slices.Delete(left, i, i+1)
		f.retire(t, s)
		s.Start()
		f.settled(t)
	}
	close(stop)
	wg.Wait()
	l.audit(t)
}

// retire stops a node and watches in which order that goes.
func (f fleet) retire(t *testing.T, s *server) {
	t.Helper()
	began := time.Now()
	s.Process().Signal(syscall.SIGTERM)
	for {
		c, err := net.Dial("tcp", s.SMTP())
		if err != nil {
			break
		}
		c.Close()
		if time.Since(began) > harness.Timeout {
			t.Fatal("it goes on taking connections")
		}
	}
	if err := s.Readyz(); err == nil {
		t.Errorf("%s refuses connections while it says that it is ready", s.Name())
	}
	for _, other := range f {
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
	t.Logf("%s was gone after %s", s.Name(), time.Since(began).Round(time.Millisecond))
}
