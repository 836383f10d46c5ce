package clock

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// skewedClock is a wall clock with an adjustable offset.
type skewedClock struct{ skew atomic.Int64 }

func (w *skewedClock) setSkew(skew time.Duration) { w.skew.Store(int64(skew)) }
func (w *skewedClock) now() time.Time             { return time.Now().Add(time.Duration(w.skew.Load())) }

// withClock runs a test in a synctest bubble, with the state machine's time offset by machine.
func withClock(t *testing.T, machine time.Duration, test func(w *skewedClock, c *Clock, log *bytes.Buffer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		w := &skewedClock{}
		test(w, New(w.now, mail.At(time.Now().Add(machine)), slog.New(slog.NewTextHandler(&log, nil)), NewMetrics(metric.New())), &log)
	})
}

// ahead returns how far c is ahead of the true time.
func ahead(c *Clock) time.Duration { return c.Now().Sub(mail.At(time.Now())) }

func wantAhead(t *testing.T, c *Clock, want time.Duration) {
	t.Helper()
	if got := ahead(c); got < want-time.Microsecond || got > want+time.Microsecond {
		t.Errorf("the clock is %s ahead, want %s", got, want)
	}
}

func TestCorrectedWallClockJumpIsIgnored(t *testing.T) {
	withClock(t, 0, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		time.Sleep(time.Hour)
		wantAhead(t, c, 0)
		w.setSkew(7 * 24 * time.Hour)
		for range 9 {
			wantAhead(t, c, 0)
			time.Sleep(time.Minute)
		}
		w.setSkew(0)
		wantAhead(t, c, 0)
		if n := strings.Count(log.String(), "wall clock jump"); n != 1 {
			t.Errorf("the clock jump was logged %d times, want 1: %s", n, log)
		}
		w.setSkew(7 * 24 * time.Hour) // restarts the confirmation delay
		wantAhead(t, c, 0)
		time.Sleep(9 * time.Minute)
		wantAhead(t, c, 0)
	})
}

func TestPersistentJumpIsAccepted(t *testing.T) {
	withClock(t, 0, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		w.setSkew(24 * time.Hour)
		c.Now()
		time.Sleep(jumpConfirmDelay)
		wantAhead(t, c, 24*time.Hour)
		w.setSkew(0)
		wantAhead(t, c, 24*time.Hour)
		for range 64 { // the slew rate does not depend on how often Now is called
			time.Sleep(time.Minute)
			c.Now()
		}
		wantAhead(t, c, 24*time.Hour-time.Minute)
		if n := strings.Count(log.String(), "ahead of the wall clock"); n != 2 {
			t.Errorf("logged %d times in an hour, want 2: %s", n, log)
		}
		time.Sleep(64 * 24 * time.Hour)
		wantAhead(t, c, 0)
	})
}

func TestAClockThatIsSetBackOrALittleAhead(t *testing.T) {
	withClock(t, 0, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		w.setSkew(30 * time.Second)
		wantAhead(t, c, 30*time.Second)
		w.setSkew(-time.Hour)
		wantAhead(t, c, 30*time.Second)
		time.Sleep(32 * time.Minute)
		wantAhead(t, c, 0)
		time.Sleep(time.Minute)
		wantAhead(t, c, -time.Minute/slewDivisor) // it keeps slewing toward the wall clock, its only reference
	})
}

func TestRestartResumesFromAppliedTime(t *testing.T) {
	withClock(t, time.Hour, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		wantAhead(t, c, time.Hour)
		c.Now()
		if !strings.Contains(log.String(), "ahead of the wall clock") {
			t.Error("no warning was logged")
		}
		time.Sleep(64 * time.Minute)
		wantAhead(t, c, 59*time.Minute)
	})
	withClock(t, -7*24*time.Hour, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		wantAhead(t, c, 0) // the node was down for a week
		if log.Len() > 0 {
			t.Error(log)
		}
	})
}

func TestAnEntryFromTheFutureTakesTheClockAlong(t *testing.T) {
	withClock(t, 0, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		c.AdvanceTo(mail.At(time.Now().Add(time.Second)))
		if log.Len() > 0 {
			t.Error(log)
		}
		c.AdvanceTo(mail.At(time.Now().Add(2 * time.Hour)))
		wantAhead(t, c, 2*time.Hour)
		if !strings.Contains(log.String(), "has a timestamp far ahead") {
			t.Error("no warning was logged")
		}
	})
}

func TestClockIsMonotonic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 9))
		w := &skewedClock{}
		c := New(w.now, 0, slog.New(slog.DiscardHandler), NewMetrics(metric.New()))
		last := c.Now()
		for range 5000 {
			switch rng.IntN(4) {
			case 0:
				w.setSkew(time.Duration(rng.Int64N(int64(8*time.Hour))) - 4*time.Hour)
			case 1:
				c.AdvanceTo(last.Add(time.Duration(rng.Int64N(int64(10*time.Minute))) - 9*time.Minute))
			default:
				elapsed := time.Duration(rng.Int64N(int64(15 * time.Minute)))
				before := c.Now()
				time.Sleep(elapsed)
				if got := c.Now().Sub(before); got < elapsed-elapsed/slewDivisor-time.Microsecond {
					t.Fatalf("in %s the clock went on by %s", elapsed, got)
				}
			}
			now := c.Now()
			if now < last {
				t.Fatalf("from %d back to %d", last, now)
			}
			last = now
		}
	})
}

func TestAClockThatMostNodesContradictIsNotFollowed(t *testing.T) {
	withClock(t, 0, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		w.setSkew(72 * time.Hour)
		c.Now()
		c.SetQuorumOffset(-72*time.Hour, mail.At(time.Now()))
		wantAhead(t, c, 0)
		time.Sleep(time.Hour) // longer than jumpConfirmDelay
		wantAhead(t, c, 0)
		if !bytes.Contains(log.Bytes(), []byte("wall clock differs from the majority")) {
			t.Error("no warning was logged")
		}
		w.setSkew(0) // the clock is corrected, and the peers are sampled again
		wantAhead(t, c, 0)
		c.SetQuorumOffset(0, 0)
		wantAhead(t, c, 0)
	})
	// A node that starts after a week of downtime adopts the quorum's time without the confirmation delay.
	withClock(t, -7*24*time.Hour, func(w *skewedClock, c *Clock, log *bytes.Buffer) {
		w.setSkew(-7 * 24 * time.Hour)
		c.SetQuorumOffset(7*24*time.Hour, mail.At(time.Now().Add(-7*24*time.Hour)))
		wantAhead(t, c, 0)
	})
}
