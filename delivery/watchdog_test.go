package delivery

import (
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

// stuckRows give no body until they are let go, as a disk that hangs.
type stuckRows struct {
	Rows
	free chan struct{}
}

func (s *stuckRows) ReadSmall(m *spool.Message) ([]byte, error) {
	<-s.free
	return s.Rows.ReadSmall(m)
}

func TestTheWatchdogEndsASessionThatMovesNothing(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.stop()
		rows := &stuckRows{w.pusher.Rows, make(chan struct{})}
		w.pusher.Rows, w.ended = rows, make(chan struct{})
		w.start()
		m := w.jansen(&mx{offers: allOffers})
		w.mail("jansen", "x\r\n")
		limit := session.StallTimeout(&w.pusher.conf.Load().session)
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
		if q := w.queue("jansen"); q.Claim != nil || q.LastReason != "the push session moved nothing for 11m0s and was terminated" {
			t.Fatalf("%+v", q)
		}
		w.pass(20 * time.Minute)
		if w.left(jansensQueue, 0); len(m.got()) != 1 {
			t.Fatal(m.got())
		}
	})
}
