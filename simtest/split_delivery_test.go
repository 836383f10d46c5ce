package simtest

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// addSplitAccount adds the account jansen, whose address bob has a route to a second server.
func (w *World) addSplitAccount() (office, cloud *Server) {
	return w.AddAccount("jansen"), w.addCloudRoute()
}

// addCloudRoute routes bob@jansen.example to a new server.
func (w *World) addCloudRoute() *Server {
	cloud := w.newServer("cloud", "jansen.example", netip.MustParseAddr("198.51.100.99"))
	w.mustCallAPI("add an address route", func(ctx context.Context, c *client.Client) error {
		_, err := c.SetDomain(ctx, "jansen.example", wire.DomainPatch{SetAddressRoutes: []wire.AddressRoute{{Addresses: []string{"bob"}, Route: cloud.addr.String()}}})
		return err
	})
	return cloud
}

// Guarantee B34. The customer is reported offline, which stops new mail from advancing a failing queue's retry.
func TestADestinationThatIsDownDelaysNoOther(t *testing.T) {
	t.Parallel()
	// Each fault strikes the account's own server and then, in a full run, the server of the address route.
	officeDown := []bool{true, false}[:orUnderRace(tier.Pick(1, 2, 2), 1)]
	for name, fault := range map[string]Behavior{
		"unreachable":  {},
		"no greeting":  {HangAt: stageGreeting},
		"hangs":        {HangAt: stageEndOfData},
		"busy":         {Replies: map[string]string{stageGreeting: "421 4.3.2 too busy"}},
		"defers":       {Replies: map[string]string{stageRcpt: "451 4.3.0 try again later"}},
		"denies relay": {Replies: map[string]string{stageRcpt: "554 5.7.1 relay access denied"}},
	} {
		for _, isOfficeDown := range officeDown {
			t.Run(fmt.Sprint(name, " office ", isOfficeDown), func(t *testing.T) {
				if fault.HangAt == "" { // the two routes run side by side only briefly
					tier.LongUnderRace(t)
				}
				Run(t, func(w *World) {
					down, up := w.addSplitAccount()
					toDown, toUp := "anna@jansen.example", "Bob+tag@jansen.example"
					if !isOfficeDown {
						down, up, toDown, toUp = up, down, toUp, toDown
					}
					w.nas.Login("jansen")
					w.nas.Logout("jansen")
					down.SetBehavior(fault)
					w.Net.SetBlackhole(down.addr, name == "unreachable")
					const backlog, rounds = 20, 24 // the backlog is more than a pass reads ahead
					w.SendMail(backlog, toDown)
					for i := range rounds {
						w.SendMail(1, [][]string{{toUp}, {toDown, toUp}}[i%2]...)
						if w.Sleep(5 * time.Second); len(up.Deliveries()) != i+1 {
							t.Fatalf("the working server has %d of %d messages; the queue is %+v", len(up.Deliveries()), i+1, w.Queue("jansen"))
						}
						w.Sleep(25 * time.Second)
					}
					if n := len(w.journal.allAttempts()); name == "busy" && len(down.Connections()) > 3 || name == "denies relay" && len(down.Connections()) > 8 {
						t.Errorf("the failing server got %d connections in %d sessions", len(down.Connections()), n)
					}
					down.SetBehavior(Behavior{})
					w.Net.SetBlackhole(down.addr, false)
					w.Sleep(41 * time.Minute)
					if got := len(down.Deliveries()); got != backlog+rounds/2 || w.QueueLen("account/jansen") != 0 {
						t.Errorf("the repaired server has %d messages; the queue is %+v", got, w.Queue("jansen"))
					}
				})
			})
		}
	}
}

// Deliveries over one route neither restart the fast retries of another nor postpone them.
func TestAFailingRouteKeepsItsOwnBackoff(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		office, cloud := w.addSplitAccount()
		office.SetBehavior(Behavior{Replies: map[string]string{stageGreeting: "421 4.3.2 too busy"}})
		w.nas.Login("jansen")
		w.SendMail(1, "anna@jansen.example")
		for range 40 {
			w.Sleep(5 * time.Second)
			w.SendMail(1, "bob@jansen.example", "anna@jansen.example")
		}
		w.Sleep(time.Second)
		if tries, delivered := len(office.Connections()), len(cloud.Deliveries()); tries != 6 || delivered != 40 {
			t.Errorf("%d attempts at the failing route and %d deliveries over the other; want 6 (after 0, 5, 15, 35, 75 and 155 seconds) and 40", tries, delivered)
		}
	})
}
