package upgrade

import (
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

const (
	workingAddress  = "info@mulder.example"
	deferredAddress = "full@mulder.example" // its mailbox is full
	blockedAddress  = "spf@mulder.example"  // its mail is rejected for a reason that concerns bsmtpd
	failingAddress  = "bob@mulder.example"  // it has a route to a server that is unavailable

	messagesPerConnection = 2
)

// splitCustomer is the account mulder, whose mail leaves every kind of retry state in the spool. Its own server
// accepts only messagesPerConnection.
type splitCustomer struct {
	s          *server
	ledger     *ledger
	isRepaired atomic.Bool
	deferred   []delivery
}

func newSplitCustomer(t *testing.T, s *server, l *ledger) *splitCustomer {
	c := &splitCustomer{s: s, ledger: l}
	office := l.startSinkWith(t, func(sink *harness.SMTPSink) {
		accepted := 0
		sink.RejectRcpt = func(to string) string {
			switch {
			case strings.Contains(to, deferredAddress) && !c.isRepaired.Load():
				return "452 4.2.2 mailbox full"
			case strings.Contains(to, blockedAddress) && !c.isRepaired.Load():
				return "550 5.7.23 SPF check failed"
			case accepted == messagesPerConnection:
				return "452 4.4.5 too many messages in this session"
			}
			accepted++
			return ""
		}
	})
	cloud := l.startSinkWith(t, func(sink *harness.SMTPSink) {
		sink.ShuttingDown = func() bool { return !c.isRepaired.Load() }
	})
	s.AddAccount(wire.Account{Login: "mulder", Route: office})
	s.setSplitRoute(t, cloud)
	return c
}

// setSplitRoute sets the route of failingAddress.
func (s *server) setSplitRoute(t *testing.T, route string) {
	t.Helper()
	patch := wire.DomainPatch{SetAddressRoutes: []wire.AddressRoute{{Addresses: []string{"bob"}, Route: route}}}
	_, err := s.API.SetDomain(t.Context(), "mulder.example", patch)
	must(t, err)
}

// send queues a backlog, and waits until the mail for workingAddress is delivered and the rest is deferred.
func (c *splitCustomer) send(t *testing.T) {
	t.Helper()
	c.s.CLI("delivery", "suspend", "account/mulder")
	for _, to := range []string{deferredAddress, blockedAddress, failingAddress, workingAddress, workingAddress, workingAddress} {
		number, message := c.ledger.newMessage(fromHeader, 10)
		c.s.mustAccept(to, message)
		if to == workingAddress {
			c.ledger.expect(number, to)
		} else {
			c.deferred = append(c.deferred, delivery{number, to})
		}
	}
	c.s.CLI("delivery", "resume", "account/mulder")
	c.retry(t)
	for row, err := range c.s.API.Messages(t.Context(), wire.Filter{Account: "mulder"}, client.Page{}) {
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(row.Recipients[0].DelayReason, "mailbox full") {
			return
		}
	}
	t.Errorf("build %s shows no deferral for %s", c.s.build, deferredAddress)
}

// deliverDeferred repairs both servers until the queue is empty.
func (c *splitCustomer) deliverDeferred(t *testing.T) {
	t.Helper()
	for _, d := range c.deferred {
		c.ledger.expect(d.number, d.to)
	}
	c.deferred = nil
	c.isRepaired.Store(true)
	c.retry(t)
	c.isRepaired.Store(false)
}

// retry retries the queue until only c.deferred is left. Protocol version 23 needs a retry for each connection.
func (c *splitCustomer) retry(t *testing.T) {
	t.Helper()
	harness.Until(t, "mulder has all mail that the servers accept", func() bool {
		switch q := c.s.Queue("mulder"); {
		case q.Active != "":
			return false
		case q.Messages == int64(len(c.deferred)):
			return true
		}
		if _, err := c.s.API.RetryQueue(t.Context(), "account/mulder"); err != nil {
			t.Log(err)
		}
		return false
	})
}
