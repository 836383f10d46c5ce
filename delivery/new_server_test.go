package delivery

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// A customer moves to a freshly installed server, which accepts only postmaster. Nothing may bounce, the problem
// must be reported, and all mail must arrive once the users exist.
func TestNewServerWithoutUsersBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var hasUsers atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if hasUsers.Load() {
				return "", false
			}
			return acceptOnly("postmaster")(c, line)
		}
		f.migrateTo(m)
		for i := range 12 { // the messages arrive one at a time
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			f.advance(time.Minute)
		}
		f.advance(24 * time.Hour)
		f.wantQueued(customerQueue, 12)
		if problem := f.problem(customerQueue); len(f.pendingDSNs()) != 0 || problem == nil || problem.Rejection.Reply.Code != 550 {
			t.Fatalf("%d returned, trouble %+v", len(f.pendingDSNs()), problem)
		}
		hasUsers.Store(true)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 0 || len(m.received()) != 12 || f.problem(customerQueue) != nil {
			t.Fatalf("%d returned, %d arrived, trouble %+v", len(f.pendingDSNs()), len(m.received()), f.problem(customerQueue))
		}
	})
}

// Like TestNewServerWithoutUsersBouncesNothing, but with hours between messages, so that few are retried together
// at first.
func TestNewServerWithoutUsersBouncesNoInfrequentMail(t *testing.T) {
	tier.NoRace(t)
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("postmaster")
		f.migrateTo(m)
		for i := range 24 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			f.advance(2 * time.Hour)
		}
		f.wantQueued(customerQueue, 24)
		if len(f.pendingDSNs()) != 0 || f.problem(customerQueue) == nil {
			t.Fatalf("%d returned, trouble %+v", len(f.pendingDSNs()), f.problem(customerQueue))
		}
	})
}

// The server without users serves only one domain, while the customer's old server accepts mail for the others.
func TestNewServerOfOneDomainBouncesNothing(t *testing.T) {
	tier.NoRace(t)
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
		f.addCustomer(m)
		f.serve("192.0.2.11:25", &fakeMX{script: acceptOnly("postmaster")})
		f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
		f.dir.putDomain("shop.example", "jansen", nexthop.Route{Host: "192.0.2.11", Port: 25})
		d := f.dir.domains["shop.example"]
		d.Changed = f.now()
		f.dir.domains["shop.example"] = d
		f.advance(time.Minute)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "shop\r\n", "info@shop.example")
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 1)
		if len(f.pendingDSNs()) != 0 || m.bodies() != "1" {
			t.Fatalf("%d returned, %q arrived", len(f.pendingDSNs()), m.bodies())
		}
	})
}

// The first mail that a new server accepts is often external mail for postmaster. That does not prove that it has
// users.
func TestMailForThePostmasterSaysNothingOfANewServersUsers(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("postmaster")
		f.migrateTo(m)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "hello\r\n", "postmaster@jansen.example")
		f.enqueueFor("jansen", "2\r\n", "piet@jansen.example")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "3\r\n", "info@jansen.example")
		f.advance(4 * time.Hour)
		f.wantQueued(customerQueue, 3)
		if len(f.pendingDSNs()) != 0 || m.bodies() != "hello" || f.problem(customerQueue) == nil {
			t.Fatalf("%d returned, %q arrived, trouble %+v", len(f.pendingDSNs()), m.bodies(), f.problem(customerQueue))
		}
	})
}

// A customer's quota changes while only mail for nonexistent users arrives. The server must still count as proven.
func TestANewQuotaMakesNoNewServer(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("info", "postmaster")
		f.addCustomer(m)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Hour)
		f.markQuotaChanged()
		for i := range 4 {
			f.enqueueFor("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 4 || f.problem(customerQueue) != nil {
			t.Fatalf("%d returned, trouble %+v", len(f.pendingDSNs()), f.problem(customerQueue))
		}
	})
}

// Mail for nonexistent users eventually bounces, even if the server gets no other mail.
func TestMailForMadeUpNamesEnds(t *testing.T) {
	tier.NoRace(t)
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("info", "postmaster")
		f.addCustomer(m)
		f.markRouteChanged()
		for i := range 9 {
			f.enqueueFor("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		f.advance(12 * time.Hour)
		f.fastForward(4*24*time.Hour - 12*time.Hour)
		f.wantQueued(customerQueue, 9)
		f.fastForward(2 * 24 * time.Hour)
		f.advance(8 * spool.AddressRetryInterval)
		f.wantQueued(customerQueue, 0)
	})
}

// Servers disconnect after a few unknown recipients. Mail for nonexistent users that is deferred for a new server
// must not starve the mail behind it.
func TestGoodMailPassesWhatANewServerRefuses(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var rejections atomic.Int64 // on the current connection; there is only one at a time
		m.script = func(c *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "EHLO") || strings.HasPrefix(line, "HELO") {
				rejections.Store(0)
			}
			if rejections.Load() == 3 {
				return "drop", true
			}
			reply, rejected := acceptOnly("info", "postmaster")(c, line)
			if rejected {
				rejections.Add(1)
			}
			return reply, rejected
		}
		f.addCustomer(m)
		f.markRouteChanged()
		for i := range 60 {
			f.enqueueFor("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		f.enqueueFor("jansen", "good\r\n")
		f.advance(12 * time.Hour)
		if m.bodies() != "good" {
			t.Fatalf("%q arrived, %d are left", m.bodies(), len(f.messages(customerQueue)))
		}
	})
}

// The customer's server is not yet configured for their second domain. Mail for the first domain must not be
// delayed.
func TestADomainThatAServerLacksKeepsNoOtherWaiting(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "454 4.7.1 Relay access denied", strings.HasPrefix(line, "RCPT") && strings.Contains(line, "@shop.example")
		}
		f.addCustomer(m)
		f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
		f.dir.putDomain("shop.example", "jansen", nexthop.Route{})
		f.markRouteChanged()
		f.enqueueFor("jansen", "shop\r\n", "info@shop.example")
		f.advance(10 * time.Second)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(10 * time.Second)
		f.wantQueued(customerQueue, 1)
		if m.bodies() != "1" || f.problem(customerQueue) != nil {
			t.Fatalf("%q arrived, trouble %+v", m.bodies(), f.problem(customerQueue))
		}
	})
}

// Any sender can invent a subdomain that the customer's server does not know. Other mail must not wait for it.
func TestUnknownSubdomainDelaysNoOtherMail(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "554 5.7.1 Relay access denied", strings.HasPrefix(line, "RCPT") && strings.Contains(line, "@invented.")
		}
		f.addCustomer(m)
		f.dir.domains["jansen.example"] = directory.Domain{Name: "jansen.example", Login: "jansen", Subdomains: true}
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "junk\r\n", "info@invented.jansen.example")
		f.advance(10 * time.Second)
		if problem := f.problem(customerQueue); problem != nil {
			t.Errorf("the server counts as refusing all mail: %+v", problem)
		}
		f.enqueueFor("jansen", "2\r\n")
		f.advance(10 * time.Second)
		if m.bodies() != "1 2" {
			t.Errorf("%q arrived, want 1 2", m.bodies())
		}
	})
}

// The route is changed to a mistyped address while a session delivers to the old server. That delivery must not
// make the wrong host count as proven.
func TestASuccessOnTheOldRouteSaysNothingOfTheNewOne(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, delay: 2 * time.Second})
		wrongHost := f.serve("192.0.2.99:25", &fakeMX{extensions: allExtensions, script: acceptOnly()})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(5 * time.Second)
		a := f.dir.accounts["jansen"]
		a.Addresses, a.Changed = []netip.Addr{netip.MustParseAddr("192.0.2.99")}, f.now()
		f.dir.putAccount("jansen", a)
		f.advance(time.Minute)
		if m.bodies() != "1" {
			t.Fatal(m.bodies())
		}
		for i := range 10 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
		}
		f.advance(5 * time.Hour)
		f.wantQueued(customerQueue, 10)
		if transcript := wrongHost.transcript(); len(f.pendingDSNs()) != 0 || strings.Contains(transcript, "BDAT") {
			t.Fatalf("%d bounced; the wrong host received:\n%.1000s", len(f.pendingDSNs()), transcript)
		}
	})
}
