package upgrade

import (
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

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
		s.start()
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
	s.run.Signal(syscall.SIGTERM)
	for {
		c, err := net.Dial("tcp", s.smtp)
		if err != nil {
			break
		}
		c.Close()
		if time.Since(began) > patience {
			t.Fatal("it goes on taking connections")
		}
	}
	if err := s.readyz(); err == nil {
		t.Errorf("%s refuses connections while it says that it is ready", s.name)
	}
	for _, other := range f {
		if other == s || other.run == nil {
			continue
		}
		c, err := other.api.Status(t.Context())
		if err != nil || c.Leader == s.name {
			t.Errorf("%s refuses connections, and still leads as %s sees it (%v)", s.name, other.name, err)
		}
	}
	if code := s.ended(); code != 0 {
		t.Fatalf("%s: exit code %d\n%s", s.name, code, s.log)
	}
	t.Logf("%s was gone after %s", s.name, time.Since(began).Round(time.Millisecond))
}
