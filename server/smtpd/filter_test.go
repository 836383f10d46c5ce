package smtpd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// faultyFilter is a Filter that fails at one stage and accepts everything at the others.
type faultyFilter struct {
	noopFilter
	stage string
	err   error
}

func (f *faultyFilter) errAt(stage string) error {
	if stage == f.stage {
		return f.err
	}
	return nil
}

func (f *faultyFilter) Begin(policy.Client) FilterTransaction { return f }
func (f *faultyFilter) NeedsScan() bool                       { return true }
func (f *faultyFilter) CheckSender(context.Context) error     { return f.errAt("MAIL") }
func (f *faultyFilter) CheckRecipient(context.Context, mail.Address, directory.Destination) error {
	return f.errAt("RCPT")
}
func (f *faultyFilter) CheckMessage(_ context.Context, to []mail.Address, _ policy.Message) ([]policy.Outcome, error) {
	return make([]policy.Outcome, len(to)), f.errAt("DATA")
}

// Internal errors are neither permanent nor revealed to the sender.
func TestInternalErrorsAreTemporary(t *testing.T) {
	fx := newFixture(t)
	f := &faultyFilter{}
	fx.filter = f
	fx.serve()
	for _, kind := range []mail.Kind{mail.Invalid, mail.NotFound, mail.Denied, mail.OverQuota, mail.Broken} {
		for _, stage := range []string{"MAIL", "RCPT", "DATA", "storing"} {
			f.stage, f.err = stage, mail.Fail(kind, "a fault")
			if stage == "storing" {
				fx.mu.Lock()
				fx.storeErr = f.err
				fx.mu.Unlock()
			}
			c := fx.dial()
			c.want("220")
			c.cmd("EHLO client.example", "250")
			for _, step := range [][2]string{{"MAIL", "MAIL FROM:<sender@world.example>"}, {"RCPT", "RCPT TO:<" + customerRcpt + ">"}} {
				if step[0] == stage {
					c.cmd(step[1], "451 4.3.0 internal server error")
					break
				}
				c.cmd(step[1], "250")
			}
			if stage == "DATA" || stage == "storing" {
				c.sendBDAT("x\r\n")
				c.want("451 4.3.0 internal server error")
			}
			c.Close()
		}
	}
}

// The sender gets one reply, although recipients may differ in accepting, rejecting or quarantining the message.
func TestWhatAllRefuseIsRefusedAndNothingElse(t *testing.T) {
	queues := map[mail.Address]string{"info@jansen.example": "account/jansen", "piet@jansen.example": "account/jansen", "info@piet.example": "account/piet"}
	outcome := func(v policy.Verdict) policy.Outcome {
		return policy.Outcome{Verdict: v, Reply: mail.Reply{Code: 550 - 99*int(v/policy.Defer), Text: v.String()}, PrependHeaders: "X-Said: " + v.String() + "\r\n", QuarantineUntil: 7, QuarantineLimit: 8}
	}
	for _, tt := range []struct{ verdicts, want string }{
		{"accept accept accept", "account/jansen:info,piet accept; account/piet:info accept"},
		{"accept accept reject", "account/jansen:info,piet accept; quarantine/piet:info reject"},
		{"accept reject accept", "account/jansen:info accept; quarantine/jansen:piet reject; account/piet:info accept"},
		{"quarantine reject tag", "quarantine/jansen:info,piet reject; account/piet:info tag"},
		{"tag accept quarantine", "account/jansen:info,piet tag; quarantine/piet:info quarantine"},
		{"reject reject quarantine", "quarantine/jansen:info,piet reject; quarantine/piet:info quarantine"},
		{"reject reject reject", "550 reject"},
		{"reject defer accept", "451 defer"},
	} {
		var tx transaction
		var outcomes []policy.Outcome
		for i, word := range strings.Fields(tt.verdicts) {
			to := []mail.Address{"info@jansen.example", "piet@jansen.example", "info@piet.example"}[i]
			tx.to, tx.queues = append(tx.to, mail.Recipient{Address: to}), append(tx.queues, spool.QueueName(queues[to]))
			for v := policy.Accept; v <= policy.Defer; v++ {
				if v.String() == word {
					outcomes = append(outcomes, outcome(v))
				}
			}
		}
		got, err := tx.routeRecipients(outcomes)
		var parts []string
		for i, target := range got.targets {
			var to []string
			for _, r := range target.To {
				to = append(to, r.Address.Local())
			}
			c := got.copies[i]
			if c.Expires != 7 || c.QuarantineLimit != 8 {
				t.Errorf("%s: the copy has expiry %d and quarantine limit %d", tt.verdicts, c.Expires, c.QuarantineLimit)
			}
			parts = append(parts, fmt.Sprintf("%s:%s %s", target.Queue, strings.Join(to, ","), strings.TrimSuffix(strings.TrimPrefix(c.PrependHeaders, "X-Said: "), "\r\n")))
		}
		output := strings.Join(parts, "; ")
		if r := (*policy.Rejection)(nil); errors.As(err, &r) {
			output = fmt.Sprint(r.Code, " ", r.Text)
		}
		if output != tt.want {
			t.Errorf("%s: %s, want %s", tt.verdicts, output, tt.want)
		}
	}
}

// If added headers do not fit, the copy is stored complete and untagged instead of being rejected.
func TestFieldsThatDoNotFitAreLeftOut(t *testing.T) {
	long := "X-Long: " + strings.Repeat("x", maxPrependBytes-10) + "\r\n"
	f := routedMessage{copies: []spool.Copy{{PrependHeaders: "Subject: x\r\n", SkipBytes: 900}}}
	for range 2 * maxTotalPrependBytes / maxPrependBytes {
		f.copies = append(f.copies, spool.Copy{PrependHeaders: long, SkipBytes: 5})
	}
	sum := f.limitHeaders()
	if c := f.copies[0]; c.PrependHeaders != "" || c.SkipBytes != 0 {
		t.Errorf("the spool would not take %+v", c)
	}
	if c := f.copies[1]; c.PrependHeaders != long || c.SkipBytes != 5 {
		t.Errorf("the first copy that fits has %d bytes of fields", len(c.PrependHeaders))
	}
	if c := f.copies[len(f.copies)-1]; sum > maxTotalPrependBytes || c.PrependHeaders != "" || c.SkipBytes != 0 {
		t.Errorf("%d bytes of fields are in one command; the last copy leaves out %d", sum, c.SkipBytes)
	}
}

// quarantineFilter quarantines all mail with the same reason.
type quarantineFilter struct {
	faultyFilter
	reason string
}

func (q *quarantineFilter) Begin(policy.Client) FilterTransaction { return q }
func (q *quarantineFilter) CheckMessage(_ context.Context, to []mail.Address, _ policy.Message) ([]policy.Outcome, error) {
	return slices.Repeat([]policy.Outcome{{Verdict: policy.Quarantine, Reason: q.reason}}, len(to)), nil
}

// An operator who searches the log for a missing message finds the quarantine reason.
func TestTheLogSaysWhyMailIsInQuarantine(t *testing.T) {
	fx := newFixture(t)
	fx.filter = &quarantineFilter{reason: "<|setup.exe is a Windows program|> [windows-programs]"}
	fx.serve()
	c := fx.dial()
	c.want("220")
	c.cmd("EHLO client.example", "250")
	c.cmd("MAIL FROM:<sender@world.example>", "250")
	c.cmd("RCPT TO:<"+customerRcpt+">", "250")
	c.sendBDAT("x\r\n")
	c.want("250 2.0.0 queued")
	fx.mu.Lock()
	defer fx.mu.Unlock()
	if output := fx.log.String(); !strings.Contains(output, `queues=[quarantine/jansen] why="<hidden> [windows-programs]"`) {
		t.Error(output)
	}
}

func TestQuarantinedDuplicatesDoNotExceedTheRecipientLimit(t *testing.T) {
	var m routedMessage
	for i := range spool.MaxRecipients/2 + 1 {
		to := mail.Recipient{Address: mail.Address(fmt.Sprintf("u%d@customer.example", i))}
		m.add("quarantine/jansen", to, spool.Copy{}, history.Decision{})
		m.add("mailbox/jansen", to, spool.Copy{}, history.Decision{})
	}
	m.add("quarantine/piet", mail.Recipient{Address: "x@piet.example"}, spool.Copy{}, history.Decision{})
	m.limitRecipients()
	if len(m.targets) != 2 || len(m.copies) != 2 || len(m.arrival.Decisions) != 2 || m.targets[0].Queue != "mailbox/jansen" {
		t.Errorf("%d targets, starting with %s", len(m.targets), m.targets[0].Queue)
	}
}
