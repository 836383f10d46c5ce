package smtpd

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestRejectionIsRecordedInHistory(t *testing.T) {
	f := newFixture(t)
	attempts := make(chan history.Attempt, 9)
	f.beforeListen = func(s *Server) { s.deps.OnRejected = func(a history.Attempt) { attempts <- a } }
	f.serve()
	c, err := net.Dial("tcp", f.srv.Addrs()[0].String())
	check(t, err)
	defer c.Close()
	in := bufio.NewScanner(c)
	for _, line := range []string{"", "HELO shop.example", "MAIL FROM:<a@shop.example>", "RCPT TO:<x@elsewhere.example>", "NONSENSE"} {
		if line != "" {
			fmt.Fprintf(c, "%s\r\n", line)
		}
		if !in.Scan() {
			t.Fatal(in.Err())
		}
	}
	a := <-attempts
	if a.Verdict != history.Reject || a.From != "a@shop.example" || len(a.To) != 1 || a.To[0] != "x@elsewhere.example" || a.Helo != "shop.example" ||
		a.Reason != "relay access denied" || !strings.HasPrefix(a.Reply, "554 5.7.1") || !a.Client.IsLoopback() ||
		a.Cause != policy.CauseRelayDenied.Record() {
		t.Errorf("%+v", a)
	}
	if len(attempts) > 0 {
		t.Errorf("a wrong command is no attempt: %+v", <-attempts)
	}
}

// A rejection appears in the customer's history regardless of the case of the domain.
func TestRejectedRecipientIsRecordedUnderItsAccount(t *testing.T) {
	f := newFixture(t)
	attempts := make(chan history.Attempt, 9)
	f.beforeListen = func(s *Server) { s.deps.OnRejected = func(a history.Attempt) { attempts <- a } }
	f.serve()
	c := f.dial()
	defer c.Close()
	c.want("220")
	c.cmd("EHLO shop.example", "250")
	c.cmd("MAIL FROM:<a@shop.example>", "250")
	c.cmd("RCPT TO:<Info@FULL.Example>", "552 5.2.2")
	if a := <-attempts; a.Login != "full" || len(a.To) != 1 || a.To[0] != "Info@full.example" {
		t.Errorf("%+v", a)
	}
}

// A customer who is missing a message must be able to find its failed transfers in the history.
func TestAMessageThatBreaksOffOrIsFaultyIsInTheHistory(t *testing.T) {
	f := newFixture(t)
	f.cfg.setByKey(t, "max_line", "1000")
	attempts := make(chan history.Attempt, 9)
	f.beforeListen = func(s *Server) { s.deps.OnRejected = func(a history.Attempt) { attempts <- a } }
	f.serve()
	c := f.dial()
	defer c.Close()
	c.want("220")
	c.cmd("EHLO shop.example", "250")
	begin := func() {
		c.cmd("MAIL FROM:<invoice@shop.example>", "250")
		c.cmd("RCPT TO:<info@customer.example>", "250")
		c.cmd("DATA", "354")
	}
	begin()
	c.cmd("Subject: page\r\n\r\n"+strings.Repeat("x", 1100)+"\r\n.", "550 5.6.0")
	if a := <-attempts; a.Login != "jansen" || a.Verdict != history.Reject || !strings.HasPrefix(a.Reply, "550 5.6.0 ") || a.From != "invoice@shop.example" {
		t.Errorf("a faulty message: %+v", a)
	}
	begin()
	fmt.Fprint(c.Conn, "Subject: invoice\r\n\r\nhalf of")
	c.Close()
	if a := <-attempts; a.Login != "jansen" || a.Verdict != history.Defer || a.Reply != "" || !strings.Contains(a.Reason, "before the end of the message") || len(a.To) != 1 {
		t.Errorf("aborted transaction: %+v", a)
	}
}

// The status code of a reply does not determine its cause.
func TestRejectionsNameTheirCause(t *testing.T) {
	byRule := &policy.Rejection{Code: 550, Status: mail.Status{5, 1, 1}, Text: "relay access denied", Cause: policy.CauseRule}
	for r, want := range map[*rejection]policy.Cause{
		beingMoved("a@b.example"):         policy.CauseTempFailure,
		mailboxUnavailable("a@b.example"): policy.CauseDisabled,
		new(Server).overQuota("", "a", 10, spool.TargetResult{Usage: 5, Quota: 9}): policy.CauseTooLarge,
		new(Server).overQuota("", "a", 5, spool.TargetResult{Usage: 5, Quota: 9}):  policy.CauseOverQuota,
		verificationRejection("the code is wrong"):                                 policy.CauseOther,
		toRejection(byRule):                            policy.CauseRule,
		toRejection(&policy.Rejection{}):               policy.CauseOther,
		toRejection(errors.New("relay access denied")): policy.CauseTempFailure,
	} {
		if r.cause != want.Record() {
			t.Errorf("%s: %+v, want %s", r, r.cause, want)
		}
	}
}
