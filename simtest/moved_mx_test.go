package simtest

import (
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// Other senders' mail and DSNs follow the MX record of a hosted domain. The customer's own mail does not.
func TestMailFollowsAMovedMXRecord(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccount("bakker")
		w.AllowRelay("jansen")
		w.AllowRelay("bakker")
		cloud, staff := w.AddRemoteMX("jansen.example"), w.AddRemoteMX("staff.example")
		w.DNS.SetMX(providerDomain, "mx.staff.example.")
		own := w.NewMessage(smallMessageSize, "info@jansen.example")
		w.must("send", w.Submit("jansen", own))
		w.must("send", w.Submit("bakker", w.NewMessage(smallMessageSize, "info@jansen.example", "support@"+providerDomain)))
		w.must("post", w.Send(w.NewMessage(smallMessageSize, "info@bakker.example")))
		w.Sleep(time.Second)
		bouncing := w.NewMessage(smallMessageSize, "nobody@bakker.example")
		bouncing.From = "support@" + providerDomain
		w.must("post", w.Send(bouncing))
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", own)
		if n, m := len(cloud.Deliveries()), len(staff.Deliveries()); n != 1 || m != 2 {
			t.Errorf("the new host has %d messages, and the staff's server %d", n, m)
		}
	})
}

// Mail that no MX host has accepted waits for the customer's server without expiry, and survives crashes on the way.
func TestMailForASilentMXHostReachesTheCustomer(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		office := w.AddAccount("jansen")
		w.AddAccount("bakker")
		w.AllowRelay("bakker")
		w.Net.SetBlackhole(w.AddRemoteMX("jansen.example").addr, true)
		w.Net.SetBlackhole(office.addr, true)
		msg := w.NewMessage(smallMessageSize, "info@jansen.example")
		w.must("send", w.Submit("bakker", msg))
		for _, want := range []int64{0, 1} {
			w.Crash()
			w.Restart()
			w.Sleep(35 * time.Minute)
			if out, local := w.QueueLen("out/jansen.example"), w.QueueLen("account/jansen"); out != 1-want || local != want {
				w.Fatalf("%d messages are outbound, and %d local", out, local)
			}
		}
		w.Net.SetBlackhole(office.addr, false)
		w.Retry("account/jansen")
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", msg)
	})
}
