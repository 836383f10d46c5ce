package simtest

import (
	"testing"
	"time"

	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

// A large receiver blocks the node's source IP for some hours, and the node crashes meanwhile. No
// message bounces, and the customer can still send.
func TestMailSurvivesABlockOfTheSourceIP(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) { c.Delivery.AlwaysTLS = nil }, func(w *World) {
		w.journal.allowError("source IP blocked by a receiving server")
		w.AddAccount("jansen")
		w.AllowRelay("jansen")
		receiver := w.AddRemoteMX("elsewhere.example")
		w.DNS.SetMX("elsewhere.example", "aspmx.l.google.com.")
		w.DNS.SetAddrs("aspmx.l.google.com", receiver.addr)
		receiver.SetBehavior(Behavior{Replies: map[string]string{stageEndOfData: "550 5.7.28 Unusual rate of unsolicited mail originating from your IP address"}})
		const messages = 6
		for range messages {
			w.must("send", w.Submit("jansen", w.NewMessage(smallMessageSize, "who@elsewhere.example")))
			w.Sleep(time.Minute)
		}
		w.Crash()
		w.Restart()
		w.Sleep(time.Hour)
		if n := w.QueueLen("out/elsewhere.example"); n != messages {
			t.Errorf("%d of %d messages are still queued", n, messages)
		}
		receiver.SetBehavior(Behavior{})
		w.Sleep(2 * time.Hour)
		if n := len(receiver.Deliveries()); n != messages {
			t.Errorf("%d of %d messages arrived", n, messages)
		}
	})
}
