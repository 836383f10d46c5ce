package delivery

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// addFirewalledCustomer creates the account jansen with an unreachable route, and starts m at an internal address
// for use with ATRN.
func (f *fixture) addFirewalledCustomer(m *fakeMX) *fakeMX {
	f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
	f.net.blackhole(customerAddr, true)
	synctest.Wait()
	return f.serve("10.0.0.1:25", m)
}

// requestATRN simulates an ATRN request by jansen for the given domains, or for all if there are none. done is
// closed when the session ends.
func (f *fixture) requestATRN(p *Scheduler, domains ...mail.Domain) (done chan struct{}, err error) {
	push, err := p.ClaimATRN(context.Background(), "jansen", domains)
	if err != nil {
		return nil, err
	}
	done = make(chan struct{})
	c, derr := f.net.Dial(context.Background(), "tcp", netip.Addr{}, "10.0.0.1:25")
	if derr != nil { // the customer's ATRN client is connected, but their server is down
		var remote net.Conn
		c, remote = net.Pipe()
		remote.Close()
	}
	go func() {
		push(c, nil)
		close(done)
	}()
	return done, nil
}

// Guarantee B20.
func TestFirewalledCustomerReceivesMailByATRN(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		if _, err := f.requestATRN(f.scheduler); mail.KindOf(err) != mail.NotFound {
			t.Errorf("without mail the client gets %v", err)
		}
		for _, body := range []string{"1\r\n", "2\r\n", "3\r\n"} {
			f.enqueueFor("jansen", body)
		}
		f.advance(time.Minute)
		if q := f.accountQueue("jansen"); !q.Failing {
			t.Fatalf("the firewalled server was reached: %+v", q)
		}
		done, err := f.requestATRN(f.scheduler)
		if err != nil {
			t.Fatal(err)
		}
		<-done
		if m.bodies() != "1 2 3" || m.connections() != 1 {
			t.Errorf("the client got %q over %d connections", m.bodies(), m.connections())
		}
		if strings.Contains(m.transcript(), "BDAT") {
			t.Error("BDAT was used, but fetchmail forwards only whole lines")
		}
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if q := f.accountQueue("jansen"); q.LastCause != spool.CauseATRN || q.LastOutcome != spool.OutcomeDone || q.Claim != nil {
			t.Errorf("the queue says %+v", q)
		}
	})
}

func TestOnlyTheDomainsThatAreAskedForGoOverTheConnection(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "office\r\n", "info@jansen.example")
		f.enqueueFor("jansen", "shop\r\n", "info@shop.example")
		f.enqueueFor("jansen", "both\r\n", "info@shop.example", "info@jansen.example")
		f.advance(time.Minute)
		next := f.accountQueue("jansen").Next
		if _, err := f.requestATRN(f.scheduler, "other.example"); mail.KindOf(err) != mail.NotFound {
			t.Errorf("for a domain without mail the client gets %v", err)
		}
		done, err := f.requestATRN(f.scheduler, "shop.example")
		if err != nil {
			t.Fatal(err)
		}
		<-done
		if m.bodies() != "shop both" || strings.Contains(m.transcript(), "@jansen.example") {
			t.Errorf("the client got %q:\n%s", m.bodies(), m.transcript())
		}
		f.advance(time.Second)
		f.wantQueued(customerQueue, 2)
		if q := f.accountQueue("jansen"); q.Next != next {
			t.Errorf("the rest is tried at %s, and not at %s as before", q.Next.Std(), next.Std())
		}
	})
}

// The customer's ATRN client connects but cannot reach the customer's own server.
func TestACustomerWhoseServerIsDownHasFailedNoAttempt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		m.close()
		before := f.accountQueue("jansen")
		done, err := f.requestATRN(f.scheduler)
		if err != nil {
			t.Fatal(err)
		}
		<-done
		synctest.Wait()
		if q := f.accountQueue("jansen"); q.Claim != nil || q.Failures != before.Failures || q.Next != before.Next || q.LastOutcome != spool.OutcomeFailed {
			t.Errorf("the queue says\n%+v, before\n%+v", q, before)
		}
		if left := f.wantQueued(customerQueue, 1); left[0].Attempts != 0 {
			t.Errorf("the message was tried: %+v", left[0])
		}
		if len(f.pendingDSNs()) != 0 {
			t.Error("unexpected pending DSN")
		}
	})
}

// The ATRN request arrives while a session, on any node, is trying to reach the unreachable server.
func TestATRNTakesOverRunningSession(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		for _, node := range []string{"n1", "n2", "n3"} {
			f.enqueueFor("jansen", node+"\r\n")
			f.advance(time.Second) // the session is now trying to connect
			if f.accountQueue("jansen").Claim == nil {
				f.trigger(customerQueue, spool.CauseOperator)
				f.advance(time.Second)
			}
			if f.accountQueue("jansen").Claim == nil {
				t.Fatal("no session is running")
			}
			done, err := f.requestATRN(f.nodes[node].Scheduler)
			if err != nil {
				t.Fatalf("%s: %v", node, err)
			}
			<-done
			f.advance(time.Second)
		}
		if m.bodies() != "n1 n2 n3" {
			t.Errorf("the client got %q", m.bodies())
		}
		f.wantQueued(customerQueue, 0)
	})
}

// An ATRN session that is stopped finishes the message in flight and sends QUIT.
func TestATRNStopsGracefully(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(time.Minute)})
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		push, err := f.scheduler.ClaimATRN(context.Background(), "jansen", nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := f.net.Dial(context.Background(), "tcp", netip.Addr{}, "10.0.0.1:25")
		if err != nil {
			t.Fatal(err)
		}
		stop := make(chan struct{})
		go func() {
			time.Sleep(time.Second)
			close(stop)
		}()
		push(c, stop)
		if m.bodies() != "1" || !strings.Contains(m.transcript(), "QUIT") {
			t.Errorf("the client got %q:\n%s", m.bodies(), m.transcript())
		}
		f.wantQueued(customerQueue, 1)
	})
}

func TestATRNIncludesSubdomains(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addFirewalledCustomer(&fakeMX{extensions: allExtensions})
		f.dir.domains["shop.jansen.example"] = directory.Domain{Name: "jansen.example", Login: "jansen", Subdomains: true} // as DomainFor returns it
		f.enqueueFor("jansen", "1\r\n", "info@shop.jansen.example")
		f.enqueueFor("jansen", "2\r\n", "info@other.example")
		f.advance(time.Minute)
		done, err := f.requestATRN(f.scheduler, "jansen.example")
		if err != nil {
			t.Fatal(err)
		}
		if <-done; m.bodies() != "1" {
			t.Errorf("the client got %q", m.bodies())
		}
	})
}
