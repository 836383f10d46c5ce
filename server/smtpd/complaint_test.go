package smtpd

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// fakeFeedbackLoop takes a message that contains "genuine" for a complaint, and fails for one that contains "fail".
type fakeFeedbackLoop struct {
	address mail.Address
	read    atomic.Int64
}

func (l *fakeFeedbackLoop) IsComplaintAddress(to mail.Address) bool { return to == l.address }

func (l *fakeFeedbackLoop) ReadComplaint(_ context.Context, msg policy.Message, _ func() (policy.AuthResult, error)) (bool, error) {
	l.read.Add(1)
	text, err := io.ReadAll(msg.Open())
	if strings.Contains(string(text), "fail") {
		err = errors.New("no leader")
	}
	return strings.Contains(string(text), "genuine"), err
}

func TestMailToTheComplaintAddressIsReadAndStoredOrDeferred(t *testing.T) {
	for address, queue := range map[mail.Address]string{"fbl@test.example": "mailbox/postmaster", "abuse@mx.example": "mailbox/postmaster", "fbl@customer.example": "account/jansen"} {
		f, loop := newFixture(t), &fakeFeedbackLoop{address: address}
		f.feedbackLoop = loop
		c := f.serve().hello(string(address))
		defer c.Close()
		c.cmd("DATA", "354")
		c.cmd("Subject: x\r\n\r\nconfirm your address\r\n.", "250")
		c.envelope(string(address))
		c.cmd("DATA", "354")
		c.cmd("Subject: x\r\n\r\nfail\r\n.", "451")
		c.envelope("jansen@customer.example")
		c.cmd("DATA", "354")
		c.cmd("Subject: x\r\n\r\nother mail\r\n.", "250")
		if m := f.stored(); loop.read.Load() != 2 || len(m) != 2 || string(m[0].Targets[0].Queue) != queue {
			t.Errorf("%s: %d messages were read, and stored is %+v", address, loop.read.Load(), m)
		}
	}
}

func TestComplaintForAFullMailboxIsStillRead(t *testing.T) {
	f, loop := newFixture(t), &fakeFeedbackLoop{address: "fbl@full.example"}
	f.feedbackLoop = loop
	c := f.serve().hello("fbl@full.example")
	defer c.Close()
	c.cmd("RCPT TO:<jansen@customer.example>", "452") // otherwise the full mailbox would cause a bounce
	c.cmd("DATA", "354")
	c.cmd("Subject: x\r\n\r\ngenuine\r\n.", "250") // the fixture's queue has no quota
	if n := loop.read.Load(); n != 1 {
		t.Errorf("%d messages were read", n)
	}
	c.envelope("jansen@customer.example")
	c.cmd("RCPT TO:<fbl@full.example>", "552")
	c.cmd("RSET", "250")
	c.cmd("MAIL FROM:<sender@world.example>", "250")
	c.cmd("RCPT TO:<info@full.example>", "552")
}

// rejectingFilter rejects every message.
type rejectingFilter struct{ noopFilter }

func (f rejectingFilter) Begin(policy.Client) FilterTransaction { return f }
func (rejectingFilter) NeedsScan() bool                         { return true }
func (rejectingFilter) CheckMessage(context.Context, []mail.Address, policy.Message) ([]policy.Outcome, error) {
	return []policy.Outcome{{Verdict: policy.Reject, Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "spam"}}}, nil
}

func TestGenuineComplaintIsQuarantinedInsteadOfRejected(t *testing.T) {
	f := newFixture(t)
	f.feedbackLoop, f.filter = &fakeFeedbackLoop{address: "fbl@customer.example"}, rejectingFilter{}
	c := f.serve().hello("fbl@customer.example")
	defer c.Close()
	c.cmd("DATA", "354")
	c.cmd("Subject: x\r\n\r\nforged\r\n.", "550")
	c.envelope("fbl@customer.example")
	c.cmd("DATA", "354")
	c.cmd("Subject: x\r\n\r\ngenuine\r\n.", "250")
	if m := f.stored(); len(m) != 1 || !m[0].Targets[0].Queue.IsQuarantine() {
		t.Errorf("stored is %+v", m)
	}
}
