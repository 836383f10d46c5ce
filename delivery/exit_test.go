package delivery

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// exits lets own mail leave from 203.0.113.1 and forwards from 203.0.113.2.
func (w *world) exits() {
	w.pusher.Exits = func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP {
		return func(s *spool.Sender) smtpclient.SourceIP {
			if s != nil && s.Forwarded {
				return smtpclient.SourceIP{V4: smtpclient.Source{Addr: netip.MustParseAddr("203.0.113.2"), Name: "forwards.example.net"}}
			}
			return smtpclient.SourceIP{V4: smtpclient.Source{Addr: netip.MustParseAddr("203.0.113.1"), Name: "out.example.net"}}
		}
	}
}

// sent queues a message on somebody's behalf.
func (w *world) sent(q spool.QueueName, s *spool.Sender, body string) {
	w.t.Helper()
	c := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "info@" + mail.Address(q.Domain())}}}}}
	if err := w.move(nil, func(m *spool.Txn) error {
		_, err := m.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{Sender: s}}}, []byte(body))
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

func TestForwardsLeaveFromAnotherAddressThanCustomersOwnMail(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	story(t, func(t *testing.T, w *world) {
		w.exits()
		w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
		for _, s := range []*spool.Sender{{Login: "jansen"}, {Login: "jansen", Forwarded: true}, {Login: "jansen"}, {Login: "pietersen", Forwarded: true}, nil} {
			w.sent(q, s, "x\r\n")
		}
		w.pass(time.Second)
		w.left(q, 5) // nobody listens there yet
		m := w.serve("192.0.2.51:25", &mx{offers: allOffers})
		before := len(w.net.dialled())
		w.trigger(q, spool.CauseOperator)
		w.pass(time.Second)
		w.left(q, 0)
		if got, want := w.net.dialled()[before:], []string{"203.0.113.1 > 192.0.2.51:25", "203.0.113.2 > 192.0.2.51:25"}; !slices.Equal(got, want) {
			t.Errorf("dialled %v, want %v", got, want)
		}
		hello := slices.DeleteFunc(strings.Split(m.said(), "\n"), func(l string) bool { return !strings.HasPrefix(l, "EHLO") })
		if want := []string{"EHLO out.example.net", "EHLO forwards.example.net"}; !slices.Equal(hello, want) {
			t.Errorf("it said %q, want %q", hello, want)
		}
	})
}

func TestPushesToCustomersDoNotLeaveFromThePool(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.exits()
		w.jansen(&mx{offers: allOffers})
		w.mail("jansen", "x\r\n")
		w.pass(time.Second)
		if got := w.net.dialled(); len(got) != 1 || strings.Contains(got[0], "203.0.113") {
			t.Fatal(got)
		}
	})
}
