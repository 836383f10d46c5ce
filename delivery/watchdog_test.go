package delivery

import (
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

// blockingState simulates a hung disk: body reads block until release is closed.
type blockingState struct {
	State
	release chan struct{}
}

func (s *blockingState) ReadSmall(m *spool.Message) ([]byte, error) {
	<-s.release
	return s.State.ReadSmall(m)
}

func TestWatchdogEndsStalledSession(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		state := &blockingState{f.scheduler.State, make(chan struct{})}
		f.scheduler.State, f.done = state, make(chan struct{})
		f.start()
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "x\r\n")
		limit := session.StallTimeout(&f.scheduler.conf.Load().Config.Config)
		f.advance(limit - time.Second)
		if n := f.metric("delivery_stuck_total"); n != 0 {
			t.Fatal("too early")
		}
		f.advance(2 * time.Second)
		if n := f.metric("delivery_stuck_total"); n != 1 {
			t.Fatal("delivery_stuck_total did not count the stalled session")
		}
		close(state.release)
		f.advance(time.Second)
		if q := f.accountQueue("jansen"); q.Claim != nil || q.LastReason != "the push session moved nothing for 11m0s and was terminated" {
			t.Fatalf("%+v", q)
		}
		f.advance(20 * time.Minute)
		if f.wantQueued(customerQueue, 0); len(m.received()) != 1 {
			t.Fatal(m.received())
		}
	})
}
