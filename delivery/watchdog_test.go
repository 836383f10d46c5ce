package delivery

import (
	"testing"
	"time"

	"bsmtpd/spool"
)

// stuckRows give no body until they are let go, as a disk that hangs.
type stuckRows struct {
	Rows
	free chan struct{}
}

func (s *stuckRows) Whole(m *spool.Message) ([]byte, error) {
	<-s.free
	return s.Rows.Whole(m)
}

func TestTheWatchdogEndsASessionThatMovesNothing(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.stop()
		rows := &stuckRows{w.pusher.Rows, make(chan struct{})}
		w.pusher.Rows, w.ended = rows, make(chan struct{})
		w.start()
		m := w.jansen(&mx{offers: allOffers})
		w.mail("jansen", "x\r\n")
		limit := patienceOf(&w.pusher.conf.Load().Config)
		w.pass(limit - time.Second)
		if n := w.metric("delivery_stuck_total"); n != 0 {
			t.Fatal("too early")
		}
		w.pass(2 * time.Second)
		if n := w.metric("delivery_stuck_total"); n != 1 {
			t.Fatal("nobody tells of it")
		}
		close(rows.free)
		w.pass(time.Second)
		if q := w.queue("jansen"); q.Claim != nil || q.LastWords != "the push session moved nothing for 11m0s and was terminated" {
			t.Fatalf("%+v", q)
		}
		w.pass(20 * time.Minute)
		if w.left(jansensQueue, 0); len(m.got()) != 1 {
			t.Fatal(m.got())
		}
	})
}

// A job that a session has lost is what the watchdog was made for. The random servers hold
// that there is none.
func TestALostJobDoesNotKeepItsQueue(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: allOffers, final: slow(10 * time.Second)})
		w.mail("jansen", "x\r\n")
		w.pass(time.Second)
		w.pusher.sessions[jansensQueue].feed.open.Add(1)
		w.pass(5 * time.Minute)
		if q := w.queue("jansen"); q.Claim == nil || len(m.got()) != 1 {
			t.Fatalf("%+v", q)
		}
		w.pass(10 * time.Minute)
		if q := w.queue("jansen"); q.Claim != nil {
			t.Fatalf("%+v", q)
		}
	})
}
