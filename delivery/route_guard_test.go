package delivery

import (
	"net/netip"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

func TestACustomersRouteToAnInternalAddressDefersMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example"}, CustomerRoute: true})
		f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("10.0.0.5")}
		f.serve("10.0.0.5:25", &fakeMX{extensions: allExtensions})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "10.0.0.5:25: a route set by a customer cannot point to an internal address")
		if got := f.net.dialled(); len(got) > 0 {
			t.Fatal(got)
		}
	})
}

func TestACustomersRouteDoesNotShareAnOperatorsConnection(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		route := nexthop.Route{Host: "mail.jansen.example"}
		f.dir.putAccount("jansen", directory.Account{Route: route, CustomerRoute: true})
		f.dir.putDomain("branch.example", "jansen", route)
		f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("10.0.0.5", "192.0.2.20")}
		internal, public := f.serve("10.0.0.5:25", &fakeMX{extensions: allExtensions}), f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n", "b@branch.example")
		f.enqueueFor("jansen", "2\r\n", "a@jansen.example")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		if internal.bodies() != "1" || public.bodies() != "2" {
			t.Fatal(internal.bodies(), "/", public.bodies())
		}
	})
}
