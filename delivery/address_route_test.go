package delivery

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// setDomain replaces jansen.example. bobsHost, unless empty, is the route of its address bob.
func (f *fixture) setDomain(kind directory.DomainKind, bobsHost string) {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	d := directory.Domain{Name: "jansen.example", Login: "jansen", Kind: kind, Created: f.now(), Changed: f.now()}
	if bobsHost != "" {
		d.FallbackRoute.Host = "192.0.2.10"
		d.AddressRoutes = []directory.AddressRoute{{Addresses: []string{"bob"}, Route: nexthop.Route{Host: bobsHost}}}
	}
	f.dir.domains[d.Name] = d
}

func (f *fixture) addUserMailbox(address mail.Address, login mail.Login) {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	f.dir.users = map[mail.Address]mail.Login{address: login}
}

func TestQueuedMailFollowsTheRouteOfItsAddress(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office, cloud := f.addCustomer(&fakeMX{extensions: allExtensions}), f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions})
		f.setDomain(directory.KindPush, "192.0.2.30") // refuses connections, and the fallback must not take over
		f.enqueueFor("jansen", "1\r\n", "anna@jansen.example", "bob@jansen.example")
		f.advance(time.Second)
		if left := f.wantQueued(customerQueue, 1); len(left[0].To) != 1 || left[0].To[0].Address != "bob@jansen.example" {
			t.Fatalf("queued: %+v", left)
		}
		f.setDomain(directory.KindPush, "192.0.2.20")
		f.trigger(customerQueue, spool.CauseOperator)
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); office.bodies() != "1" || cloud.bodies() != "1" {
			t.Errorf("the office has %q and the cloud %q", office.bodies(), cloud.bodies())
		}
	})
}

func TestQueuedMailMovesToTheMailboxOfItsAddress(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "before the domain became a mailbox domain\r\n", "info@jansen.example")
		f.advance(time.Second)
		f.dir.mu.Lock()
		f.dir.pushedUntil = f.now()
		f.dir.mu.Unlock()
		f.advance(time.Second)
		f.enqueueFor("jansen", "for former address routes\r\n", "bob@jansen.example", "eva@jansen.example")
		f.setDomain(directory.KindMailbox, "")
		f.addUserMailbox("eva@jansen.example", "eva_jansen.example")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		owners, evas := f.wantQueued("mailbox/jansen", 1)[0].To, f.wantQueued("mailbox/eva_jansen.example", 1)[0].To
		if len(owners) != 1 || owners[0].Address != "bob@jansen.example" || len(evas) != 1 || !strings.HasPrefix(office.bodies(), "before") || len(office.received()) != 1 {
			t.Errorf("the owner has mail for %v, eva for %v, and the office %q", owners, evas, office.bodies())
		}
	})
}

func TestOutboundMailForANewDomainReachesEachDestination(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office, cloud := f.addCustomer(&fakeMX{extensions: allExtensions}), f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions})
		f.setDomain(directory.KindPush, "192.0.2.20")
		f.addUserMailbox("eva@jansen.example", "eva_jansen.example")
		f.enqueue("out/jansen.example", mail.Envelope{From: "sender@example.net"}, "1\r\n", "anna@jansen.example", "bob@jansen.example", "eva@jansen.example")
		f.advance(time.Second)
		f.wantQueued("out/jansen.example", 0)
		if f.wantQueued("mailbox/eva_jansen.example", 1); office.bodies() != "1" || cloud.bodies() != "1" {
			t.Errorf("the office has %q and the cloud %q", office.bodies(), cloud.bodies())
		}
	})
}

// The other route's deliveries must neither clear the alert nor prove that the server has users.
func TestEachRouteIsJudgedOnItsOwnEvidence(t *testing.T) {
	for _, reply := range []string{"554 5.7.1 relay access denied", "550 5.1.1 user unknown"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addCustomer(&fakeMX{extensions: allExtensions})
			f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
				return reply, strings.HasPrefix(line, "RCPT")
			}})
			f.setDomain(directory.KindPush, "192.0.2.20")
			f.enqueueFor("jansen", "1\r\n", "bob@jansen.example")
			for range 12 {
				f.advance(15 * time.Minute)
				f.enqueueFor("jansen", "2\r\n", "anna@jansen.example")
				f.advance(time.Second)
				f.wantQueued(customerQueue, 1)
				if _, found, _ := (spool.Reader{R: f.db}).Problem(customerQueue); !found || len(f.pendingDSNs()) > 0 {
					t.Fatalf("%s: alert %t, bounces %+v", reply, found, f.pendingDSNs())
				}
			}
		})
	}
}

func TestATRNLeavesMailForAnAddressRouteQueued(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		f.setDomain(directory.KindPush, "192.0.2.20")
		f.enqueueFor("jansen", "1\r\n", "bob@jansen.example")
		f.advance(time.Minute)
		if _, err := f.requestATRN(f.scheduler); mail.KindOf(err) != mail.NotFound {
			t.Errorf("with mail for bob only, the client gets %v", err)
		}
		cloud := f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "2\r\n", "anna@jansen.example", "bob@jansen.example")
		f.advance(15 * time.Second) // the office is unreachable, and the cloud's retry is not due
		done, err := f.requestATRN(f.scheduler)
		if err != nil {
			t.Fatal(err)
		}
		<-done
		if f.advance(time.Second); office.bodies() != "2" || strings.Contains(office.transcript(), "bob") || cloud.bodies() != "1 2" {
			t.Errorf("the cloud has %q, and the office got:\n%s", cloud.bodies(), office.transcript())
		}
	})
}
