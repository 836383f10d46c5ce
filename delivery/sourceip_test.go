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

// useIPPool sends forwarded mail from 203.0.113.2 and other outbound mail from 203.0.113.1.
func (f *fixture) useIPPool() {
	f.scheduler.SourceIPs = func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP {
		return func(s *spool.Sender) smtpclient.SourceIP {
			if s != nil && s.Forwarded {
				return smtpclient.SourceIP{V4: smtpclient.Source{Addr: netip.MustParseAddr("203.0.113.2"), Name: "forwards.example.net"}}
			}
			return smtpclient.SourceIP{V4: smtpclient.Source{Addr: netip.MustParseAddr("203.0.113.1"), Name: "out.example.net"}}
		}
	}
}

// enqueueFrom queues a message submitted by s.
func (f *fixture) enqueueFrom(q spool.QueueName, s *spool.Sender, body string) {
	f.t.Helper()
	c := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "info@" + mail.Address(q.Domain())}}}}}
	if err := f.apply(nil, func(tx *spool.Txn) error {
		_, err := tx.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{Sender: s}}}, []byte(body))
		return err
	}); err != nil {
		f.t.Fatal(err)
	}
}

func TestForwardsLeaveFromAnotherAddressThanCustomersOwnMail(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	withFixture(t, func(t *testing.T, f *fixture) {
		f.useIPPool()
		f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
		for _, s := range []*spool.Sender{{Login: "jansen"}, {Login: "jansen", Forwarded: true}, {Login: "jansen"}, {Login: "pietersen", Forwarded: true}, nil} {
			f.enqueueFrom(q, s, "x\r\n")
		}
		f.advance(time.Second)
		f.wantQueued(q, 5) // the server is not listening yet
		m := f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions})
		before := len(f.net.dialled())
		f.trigger(q, spool.CauseOperator)
		f.advance(time.Second)
		f.wantQueued(q, 0)
		if got, want := f.net.dialled()[before:], []string{"203.0.113.1 > 192.0.2.51:25", "203.0.113.2 > 192.0.2.51:25"}; !slices.Equal(got, want) {
			t.Errorf("dialled %v, want %v", got, want)
		}
		hello := slices.DeleteFunc(strings.Split(m.transcript(), "\n"), func(l string) bool { return !strings.HasPrefix(l, "EHLO") })
		if want := []string{"EHLO out.example.net", "EHLO forwards.example.net"}; !slices.Equal(hello, want) {
			t.Errorf("it said %q, want %q", hello, want)
		}
	})
}

func TestPushesToCustomersDoNotLeaveFromThePool(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.useIPPool()
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Second)
		if got := f.net.dialled(); len(got) != 1 || strings.Contains(got[0], "203.0.113") {
			t.Fatal(got)
		}
	})
}
