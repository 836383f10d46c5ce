package smtpd

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// However many recipients a rule defers, the others receive the message.
func TestARuleRefusesItsRecipientsAndNoOthers(t *testing.T) {
	f := newFixture(t)
	f.cfg.setByKey(t, "max_rejected_recipients", "2")
	attempts := make(chan history.Attempt, 9)
	f.beforeListen = func(s *Server) {
		s.deps.OnRejected = func(a history.Attempt) { attempts <- a }
		s.deps.CheckRules = func(_ context.Context, l rulebook.Mail) error {
			if l.Helo != "shop.example" || l.From != "a@shop.example" || !l.Client.IsLoopback() || !l.Queue.IsAccount() || l.FromAccount != "" {
				t.Errorf("%+v", l)
			}
			if strings.HasPrefix(l.To.Local(), "list") {
				return &policy.Rejection{Code: 451, Status: mail.Status{4, 7, 1}, Text: "not now", Reason: rulebook.RejectReason,
					Detail: "refused by rule 7", Cause: policy.CauseRule}
			}
			return nil
		}
	}
	f.serve()
	c := f.dial()
	defer c.Close()
	c.want("220")
	c.cmd("EHLO shop.example", "250")
	c.cmd("MAIL FROM:<a@shop.example>", "250")
	for n := range 4 {
		c.cmd(fmt.Sprintf("RCPT TO:<list%d@customer.example>", n), "451 4.7.1 not now")
	}
	c.cmd("RCPT TO:<info@customer.example>", "250")
	c.cmd("DATA", "354")
	c.cmd("Subject: hello\r\n\r\nHello\r\n.", "250")
	if a := <-attempts; a.Verdict != history.Defer || a.Reason != "refused by rule 7" || a.Cause != policy.CauseRule.Record() || a.Login == "" {
		t.Errorf("%+v", a)
	}
}
