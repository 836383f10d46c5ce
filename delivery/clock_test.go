package delivery

import (
	"testing"
	"time"

	"bsmtpd/spool"
)

// The state machine's time never goes backward, so it stays a day ahead after such a wall clock is corrected.
// Nothing may wait for the wall clock to catch up.
func TestAClockThatWasADayAheadAndWasPutRight(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.clockSkew.Store(int64(24 * time.Hour))
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		go f.scheduler.NewHousekeeper(f, spool.Reader{R: f.db}).Run(t.Context())
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		if q := f.accountQueue("jansen"); q.Failures != 1 || q.Claim != nil || q.Next.Sub(f.now()) != 19*time.Minute {
			t.Fatalf("new mail was not tried at once, or not to be tried again in 20 minutes: %+v", q)
		}
		f.advance(20 * time.Minute)
		if q := f.accountQueue("jansen"); q.Failures != 2 {
			t.Fatalf("the timer did not fire: %+v", q)
		}
		f.net.blackhole(customerAddr, false)
		f.advance(20 * time.Minute)
		if f.wantQueued(customerQueue, 0); m.bodies() != "1" {
			t.Fatalf("%q arrived", m.bodies())
		}
		f.advance(3 * time.Hour)
		if n := f.metric("delivery_sweeps_total"); n != 1 {
			t.Fatal(n, "sweeps in less than four hours")
		}
		f.advance(time.Hour)
		if n := f.metric("delivery_sweeps_total"); n != 2 {
			t.Fatal(n, "sweeps in more than four hours")
		}
	})
}

func TestAClaimHoldsWhileMachineTimeIsAhead(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.clockSkew.Store(int64(24 * time.Hour))
		f.addCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(25 * time.Minute)})
		id := f.enqueueFor("jansen", "1\r\n")
		remove := spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: customerQueue, ID: id}}, By: "op"}
		for range 12 { // the claim is renewed more than once
			f.advance(2 * time.Minute)
			if got := f.act(remove); len(got.Busy) != 1 {
				t.Fatalf("a message on the wire was removed: %+v", got)
			}
		}
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
	}, func(c *Config) { c.DataTimeout = 30 * time.Minute })
}

// A clock jump makes the claim of a running session expire immediately. The session starts no new message, and
// another session delivers the rest.
func TestALeapAheadDuringASession(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: acceptAfter(time.Minute)})
		for _, body := range []string{"1\r\n", "2\r\n", "3\r\n"} {
			f.enqueueFor("jansen", body)
		}
		f.advance(30 * time.Second)
		f.clockSkew.Store(int64(time.Hour))
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "1 2 3" {
			t.Fatalf("%q arrived", got)
		}
	})
}
