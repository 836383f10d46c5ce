package smtpd

import (
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func TestMailIsDeferredWhileAChangeCanBeUndone(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxRejected = 1 // a disconnect at each retry would keep the message from the last recipient
	f.deferUntil = mail.At(time.Now().Add(time.Hour))
	c := f.serve().hello()
	defer c.Close()
	c.cmd("MAIL FROM:<a@world.example>", "250")
	for range 2 {
		c.cmd("RCPT TO:<a@unpaid.example>", "450 4.2.1")
		c.cmd("RCPT TO:<a@removed.example>", "450 4.2.1")
	}
	c.cmd("RCPT TO:<a@customer.example>", "250")
}

func TestMailIsRejectedOnceAChangeIsFinal(t *testing.T) {
	f := newFixture(t)
	f.deferUntil = mail.At(time.Now())
	c := f.serve().hello()
	defer c.Close()
	c.cmd("MAIL FROM:<a@world.example>", "250")
	c.cmd("RCPT TO:<a@unpaid.example>", "550 5.2.1")
	c.cmd("RCPT TO:<a@removed.example>", "554 5.7.1")
}

// senderlessForwards forwards the local parts "away" and "keep", the latter with a copy. It has no envelope sender
// for them.
type senderlessForwards struct{ noopForwarder }

func (senderlessForwards) Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error) {
	x := &relay.Expansion{Via: []mail.Address{to}, Targets: []relay.Target{{To: "jan@world.example"}}}
	switch to.Local() {
	case "away":
		return x, nil
	case "keep":
		x.Targets = append(x.Targets, relay.Target{To: to, Destination: d})
		return x, nil
	}
	return nil, nil
}

func (senderlessForwards) MayLackSender(from mail.Address, _ mail.Login) bool {
	return from.Domain() == "provider.example"
}

func (senderlessForwards) Sender(ownership.Origin) (relay.ForwardSender, error) {
	return relay.ForwardSender{NoSender: true}, nil
}

func TestAForwardWithoutASenderOrAKeptCopyIsDeferredAlone(t *testing.T) {
	f := newFixture(t)
	f.beforeListen = func(s *Server) {
		mx := s.listeners[0].handler.(mxHandler)
		mx.forwarder = senderlessForwards{}
		s.listeners[0].handler = mx
	}
	c := f.serve().hello()
	defer c.Close()
	for _, tt := range []struct{ first, second, reply string }{{"away", "other", "451 4.7.1"}, {"keep", "away", "250"}} {
		c.cmd("MAIL FROM:<invoices@provider.example>", "250")
		c.cmd("RCPT TO:<"+tt.first+"@customer.example>", "250")
		c.cmd("RCPT TO:<"+tt.second+"@customer.example>", "452 4.5.3")
		c.cmd("DATA", "354")
		c.cmd("From: invoices@provider.example\r\n.", tt.reply)
	}
	if stored := f.stored(); len(stored) != 1 || len(stored[0].Targets) != 1 || stored[0].Targets[0].To[0].Address != "keep@customer.example" {
		t.Errorf("stored %+v", stored)
	}
	c.cmd("MAIL FROM:<a@world.example>", "250")
	c.cmd("RCPT TO:<away@customer.example>", "250")
	c.cmd("RCPT TO:<other@customer.example>", "250")
}
