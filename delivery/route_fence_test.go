package delivery

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

func TestACustomersRouteToAnInternalAddressDefersMail(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.dir.put("jansen", directory.Account{Route: directory.Route{Host: "mail.jansen.example"}, CustomerRoute: true})
		w.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("10.0.0.5")}
		w.serve("10.0.0.5:25", &mx{offers: allOffers})
		w.keptAfter(time.Second, spool.OutcomeFailed, "10.0.0.5:25: a route set by a customer cannot point to an internal address")
		if got := w.net.dialled(); len(got) > 0 {
			t.Fatal(got)
		}
	})
}

func TestACustomersRouteDoesNotShareAnOperatorsConnection(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		route := directory.Route{Host: "mail.jansen.example"}
		w.dir.put("jansen", directory.Account{Route: route, CustomerRoute: true})
		w.dir.domain("branch.example", "jansen", route)
		w.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("10.0.0.5", "192.0.2.20")}
		internal, public := w.serve("10.0.0.5:25", &mx{offers: allOffers}), w.serve("192.0.2.20:25", &mx{offers: allOffers})
		w.pusher.Pause(true)
		w.mail("jansen", "1\r\n", "b@branch.example")
		w.mail("jansen", "2\r\n", "a@jansen.example")
		w.pusher.Pause(false)
		w.pass(time.Second)
		if internal.bodies() != "1" || public.bodies() != "2" {
			t.Fatal(internal.bodies(), "/", public.bodies())
		}
	})
}
