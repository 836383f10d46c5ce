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

// behind makes jansen an account whose server nobody can reach, with two domains, and that server.
func (w *world) behind(m *mx) *mx {
	w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
	w.net.silence(jansensServer, true)
	synctest.Wait()
	return w.serve("10.0.0.1:25", m)
}

// comes lets jansen's server make a connection and turn it round; for: its domains.
func (w *world) comes(p *Pusher, domains ...mail.Domain) (ended chan struct{}, err error) {
	push, err := p.Turn(context.Background(), "jansen", domains)
	if err != nil {
		return nil, err
	}
	ended = make(chan struct{})
	c, derr := w.net.Dial(context.Background(), "tcp", netip.Addr{}, "10.0.0.1:25")
	if derr != nil { // his program has come, and his server is down
		var there net.Conn
		c, there = net.Pipe()
		there.Close()
	}
	go func() {
		push(c, nil)
		close(ended)
	}()
	return ended, nil
}

// B20
func TestACustomerBehindAWallGetsHisMailOverHisOwnConnection(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.behind(&mx{offers: allOffers})
		if _, err := w.comes(w.pusher); mail.KindOf(err) != mail.NotFound {
			t.Errorf("without mail he hears %v", err)
		}
		for _, body := range []string{"1\r\n", "2\r\n", "3\r\n"} {
			w.mail("jansen", body)
		}
		w.pass(time.Minute)
		if q := w.queue("jansen"); !q.Failing {
			t.Fatalf("his server was reached: %+v", q)
		}
		ended, err := w.comes(w.pusher)
		if err != nil {
			t.Fatal(err)
		}
		<-ended
		if m.bodies() != "1 2 3" || m.connections() != 1 {
			t.Errorf("he got %q over %d connections", m.bodies(), m.connections())
		}
		if strings.Contains(m.said(), "BDAT") {
			t.Error("he got chunks, of which fetchmail passes on whole lines only")
		}
		w.pass(time.Second)
		w.left(jansensQueue, 0)
		if q := w.queue("jansen"); q.LastCause != spool.CauseATRN || q.LastOutcome != spool.OutcomeDone || q.Claim != nil {
			t.Errorf("the queue says %+v", q)
		}
	})
}

func TestOnlyTheDomainsThatAreAskedForGoOverTheConnection(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.behind(&mx{offers: allOffers})
		w.mail("jansen", "office\r\n", "info@jansen.example")
		w.mail("jansen", "shop\r\n", "info@shop.example")
		w.mail("jansen", "both\r\n", "info@shop.example", "info@jansen.example")
		w.pass(time.Minute)
		next := w.queue("jansen").Next
		if _, err := w.comes(w.pusher, "other.example"); mail.KindOf(err) != mail.NotFound {
			t.Errorf("for a domain without mail he hears %v", err)
		}
		ended, err := w.comes(w.pusher, "shop.example")
		if err != nil {
			t.Fatal(err)
		}
		<-ended
		if m.bodies() != "shop both" || strings.Contains(m.said(), "@jansen.example") {
			t.Errorf("he got %q:\n%s", m.bodies(), m.said())
		}
		w.pass(time.Second)
		w.left(jansensQueue, 2)
		if q := w.queue("jansen"); q.Next != next {
			t.Errorf("the rest is tried at %s, and not at %s as before", q.Next.Std(), next.Std())
		}
	})
}

// His program has made the connection, and does not reach his server.
func TestACustomerWhoseServerIsDownHasFailedNoAttempt(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.behind(&mx{offers: allOffers})
		w.mail("jansen", "1\r\n")
		w.pass(time.Minute)
		m.close()
		before := w.queue("jansen")
		ended, err := w.comes(w.pusher)
		if err != nil {
			t.Fatal(err)
		}
		<-ended
		synctest.Wait()
		if q := w.queue("jansen"); q.Claim != nil || q.Failures != before.Failures || q.Next != before.Next || q.LastOutcome != spool.OutcomeFailed {
			t.Errorf("the queue says\n%+v, before\n%+v", q, before)
		}
		if left := w.left(jansensQueue, 1); left[0].Attempts != 0 {
			t.Errorf("the message was tried: %+v", left[0])
		}
		if len(w.owed()) != 0 {
			t.Error("its sender is told")
		}
	})
}

// The queue is at work in vain, on whatever node, when he comes.
func TestASessionAtWorkMakesRoomForTheCustomerHimself(t *testing.T) {
	cityStory(t, 3, func(t *testing.T, w *town) {
		m := w.behind(&mx{offers: allOffers})
		for _, node := range []string{"n1", "n2", "n3"} {
			w.mail("jansen", node+"\r\n")
			w.pass(time.Second) // it looks for his server
			if w.queue("jansen").Claim == nil {
				w.trigger(jansensQueue, spool.CauseOperator)
				w.pass(time.Second)
			}
			if w.queue("jansen").Claim == nil {
				t.Fatal("no session is at work")
			}
			ended, err := w.comes(w.nodes[node].Pusher)
			if err != nil {
				t.Fatalf("%s: %v", node, err)
			}
			<-ended
			w.pass(time.Second)
		}
		if m.bodies() != "n1 n2 n3" {
			t.Errorf("he got %q", m.bodies())
		}
		w.left(jansensQueue, 0)
	})
}

// What comes while he is there goes along, and a server that stops lets him go in peace.
func TestTheCustomersConnectionEndsInOrder(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.behind(&mx{offers: allOffers, final: slow(time.Minute)})
		w.mail("jansen", "1\r\n")
		w.mail("jansen", "2\r\n")
		push, err := w.pusher.Turn(context.Background(), "jansen", nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := w.net.Dial(context.Background(), "tcp", netip.Addr{}, "10.0.0.1:25")
		if err != nil {
			t.Fatal(err)
		}
		stop := make(chan struct{})
		go func() {
			time.Sleep(time.Second)
			close(stop)
		}()
		push(c, stop)
		if m.bodies() != "1" || !strings.Contains(m.said(), "QUIT") {
			t.Errorf("he got %q:\n%s", m.bodies(), m.said())
		}
		w.left(jansensQueue, 1)
	})
}
