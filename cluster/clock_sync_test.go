package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A node whose clock is three days ahead becomes the leader. Its entries must not carry that time, because the
// cluster time can never be set back.
func TestLeaderWithSkewedClockUsesPeerTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const off = 72 * time.Hour
		tc := newTestCluster(t, 3, func(o *Options) {
			if o.Node == "n3" {
				o.Wall = func() time.Time { return time.Now().Add(off) }
			}
		})
		skewed := tc.nodes["n3"]
		tc.eventually("n3 leads", func() error {
			if !skewed.leaderReady.Load() {
				tc.leader().TransferLeadership(t.Context(), "n3")
				return errLeaderChanged
			}
			return nil
		})
		tc.addAccount(tc.nodes["n1"], "jansen")
		if skewed.progress().now < mail.At(time.Now().Add(-time.Hour)) {
			t.Error("no entry was made")
		}
		for name, o := range tc.nodes {
			if ahead := o.progress().now.Sub(mail.At(time.Now())); ahead > time.Hour {
				t.Errorf("the spool's time on %s is %s ahead", name, ahead)
			}
			tc.eventually(name+" knows whose clock is wrong", func() error {
				all, err := o.Status(t.Context())
				for _, m := range all {
					if skewed := m.ClockOffset > time.Hour; skewed != (m.Node == "n3") {
						err = errors.Join(err, fmt.Errorf("the clock of %s is %s ahead", m.Node, m.ClockOffset))
					}
				}
				return err
			})
		}
		if got := skewed.ClockOffset(); got < off-time.Hour {
			t.Errorf("n3 knows its clock to be %s ahead", got)
		}
	})
}

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		all  []time.Duration
		want time.Duration
	}{
		{[]time.Duration{0}, 0},
		{[]time.Duration{0, 5}, 0},   // one of two is wrong, and the earlier time is the harmless choice
		{[]time.Duration{0, -5}, -5}, // even if the earlier clock is the peer's
		{[]time.Duration{0, -70, -71}, -70},
		{[]time.Duration{0, 9, -1}, 0},
	} {
		if got := median(c.all); got != c.want {
			t.Errorf("of %v it is %v, want %v", c.all, got, c.want)
		}
	}
}

// skewedClock is a wall clock with an adjustable offset.
type skewedClock struct{ offset atomic.Int64 }

func (c *skewedClock) setOffset(offset time.Duration) { c.offset.Store(int64(offset)) }
func (c *skewedClock) now() time.Time                 { return time.Now().Add(time.Duration(c.offset.Load())) }

// The cluster time is stored in the state. After a wrong clock is corrected and the node restarts, queued mail is
// still due and a new claim is not already expired.
func TestANodeWhoseClockWasWrongGoesOnAfterARestart(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	wall := &skewedClock{}
	restart := func() {
		t.Helper()
		if err := fx.node.Close(); err != nil {
			t.Fatal(err)
		}
		h, o := fx.options(false)
		o.Wall = wall.now
		n, err := fx.openNode(h, o)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := n.WaitReady(ctx); err != nil {
			t.Fatal(err)
		}
		fx.node = n
	}
	fx.addAccount("jansen", 1<<20)
	wall.setOffset(24 * time.Hour)
	restart()
	if _, err := fx.sendMail("x", "jansen"); err != nil {
		t.Fatal(err)
	}
	wall.setOffset(0)
	restart()
	q, _, err := fx.node.Spool().Queue("account/jansen")
	if err != nil {
		t.Fatal(err)
	}
	if now := fx.node.Now(); q.Next > now || now.Sub(mail.At(time.Now())) < 23*time.Hour {
		t.Errorf("the queue is due at %d, and now is %d", q.Next, now)
	}
	due, err := fx.node.Spool().Due(fx.node.Now(), 10)
	if err != nil || len(due) != 1 {
		t.Errorf("due: %v, %v", due, err)
	}
	got, err := fx.node.Claim(t.Context(), spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: fx.node.Now().Add(10 * time.Minute)})
	if err != nil || got.Denial != spool.Granted {
		t.Fatalf("%+v, %v", got, err)
	}
	if q, _, _ := fx.node.Spool().Queue("account/jansen"); q.Claim == nil || q.Claim.Until <= fx.node.Now() {
		t.Errorf("the claim is over when it begins: %+v", q.Claim)
	}
	if err := fx.node.Close(); err != nil {
		t.Fatal(err)
	}
	if err := fx.node.Close(); err != nil { // a second Close is harmless
		t.Fatal(err)
	}
}
