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
)

// faulty is a filter that fails at one stage, and lets everything pass at the others.
type faulty struct {
	passes
	at  string
	err error
}

func (f *faulty) fails(at string) error {
	if at == f.at {
		return f.err
	}
	return nil
}

func (f *faulty) Begin(policy.Client) Visit         { return f }
func (f *faulty) NeedsScan() bool                   { return true }
func (f *faulty) CheckSender(context.Context) error { return f.fails("MAIL") }
func (f *faulty) CheckRecipient(context.Context, mail.Address, directory.Destination) error {
	return f.fails("RCPT")
}
func (f *faulty) CheckMessage(_ context.Context, to []mail.Address, _ policy.Message) ([]policy.Outcome, error) {
	return make([]policy.Outcome, len(to)), f.fails("DATA")
}

// What one part of the server holds against another is not the sender's business.
func TestNoFaultRefusesMailForGood(t *testing.T) {
	w := newWorld(t)
	f := &faulty{}
	w.filter = f
	w.serve()
	for _, kind := range []mail.Kind{mail.Invalid, mail.NotFound, mail.Denied, mail.OverQuota, mail.Broken} {
		for _, at := range []string{"MAIL", "RCPT", "DATA", "storing"} {
			f.at, f.err = at, mail.Fail(kind, "a fault")
			if at == "storing" {
				w.mu.Lock()
				w.fail = f.err
				w.mu.Unlock()
			}
			c := w.dial()
			c.want("220")
			c.say("EHLO client.example", "250")
			for _, step := range [][2]string{{"MAIL", "MAIL FROM:<sender@world.example>"}, {"RCPT", "RCPT TO:<" + jansen + ">"}} {
				if step[0] == at {
					c.say(step[1], "451 4.3.0 internal server error")
					break
				}
				c.say(step[1], "250")
			}
			if at == "DATA" || at == "storing" {
				c.sendWhole("x\r\n")
				c.want("451 4.3.0 internal server error")
			}
			c.Close()
		}
	}
}

// Whoever sends hears one answer for all: what one customer gets, another may refuse or keep apart.
func TestWhatAllRefuseIsRefusedAndNothingElse(t *testing.T) {
	named := map[mail.Address]string{"info@jansen.example": "account/jansen", "piet@jansen.example": "account/jansen", "info@piet.example": "account/piet"}
	outcome := func(v policy.Verdict) policy.Outcome {
		return policy.Outcome{Decision: policy.Decision{Verdict: v, Reply: mail.Reply{Code: 550 - 99*int(v/policy.Defer), Text: v.String()}}, PrependHeaders: "X-Said: " + v.String() + "\r\n", QuarantineUntil: 7, QuarantineLimit: 8}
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
			tx.to, tx.queues = append(tx.to, mail.Recipient{Address: to}), append(tx.queues, spool.QueueName(named[to]))
			for v := policy.Accept; v <= policy.Defer; v++ {
				if v.String() == word {
					outcomes = append(outcomes, outcome(v))
				}
			}
		}
		got, err := tx.sift(outcomes)
		var parts []string
		for i, target := range got.targets {
			var to []string
			for _, r := range target.To {
				to = append(to, r.Address.Local())
			}
			c := got.copies[i]
			if c.Expires != 7 || c.QuarantineLimit != 8 {
				t.Errorf("%s: a copy stays until %d in a room of %d", tt.verdicts, c.Expires, c.QuarantineLimit)
			}
			parts = append(parts, fmt.Sprintf("%s:%s %s", target.Queue, strings.Join(to, ","), strings.TrimSuffix(strings.TrimPrefix(c.PrependHeaders, "X-Said: "), "\r\n")))
		}
		said := strings.Join(parts, "; ")
		if r := (*policy.Rejection)(nil); errors.As(err, &r) {
			said = fmt.Sprint(r.Code, " ", r.Text)
		}
		if said != tt.want {
			t.Errorf("%s: %s, want %s", tt.verdicts, said, tt.want)
		}
	}
}

// A message is better unmarked than refused, and it goes out whole.
func TestFieldsThatDoNotFitAreLeftOut(t *testing.T) {
	long := "X-Long: " + strings.Repeat("x", maxFields-10) + "\r\n"
	f := sifted{copies: []spool.Copy{{PrependHeaders: "Subject: x\r\n", SkipBytes: 900}}}
	for range 2 * allFields / maxFields {
		f.copies = append(f.copies, spool.Copy{PrependHeaders: long, SkipBytes: 5})
	}
	sum := f.fit()
	if c := f.copies[0]; c.PrependHeaders != "" || c.SkipBytes != 0 {
		t.Errorf("the spool would not take %+v", c)
	}
	if c := f.copies[1]; c.PrependHeaders != long || c.SkipBytes != 5 {
		t.Errorf("the first copy that fits has %d bytes of fields", len(c.PrependHeaders))
	}
	if c := f.copies[len(f.copies)-1]; sum > allFields || c.PrependHeaders != "" || c.SkipBytes != 0 {
		t.Errorf("%d bytes of fields are in one command; the last copy leaves out %d", sum, c.SkipBytes)
	}
}

// keeps is a filter that keeps all mail in quarantine, for one reason.
type keeps struct {
	faulty
	why string
}

func (k *keeps) Begin(policy.Client) Visit { return k }
func (k *keeps) CheckMessage(_ context.Context, to []mail.Address, _ policy.Message) ([]policy.Outcome, error) {
	return slices.Repeat([]policy.Outcome{{Decision: policy.Decision{Verdict: policy.Quarantine, Reason: k.why}}}, len(to)), nil
}

// Whoever reads the log when a message is missed sees why it was kept.
func TestTheLogSaysWhyMailIsInQuarantine(t *testing.T) {
	w := newWorld(t)
	w.filter = &keeps{why: "setup.exe is a Windows program [windows-programs]"}
	w.serve()
	c := w.dial()
	c.want("220")
	c.say("EHLO client.example", "250")
	c.say("MAIL FROM:<sender@world.example>", "250")
	c.say("RCPT TO:<"+jansen+">", "250")
	c.sendWhole("x\r\n")
	c.want("250 2.0.0 queued")
	w.mu.Lock()
	defer w.mu.Unlock()
	if said := w.log.String(); !strings.Contains(said, `queues=[quarantine/jansen] why="setup.exe is a Windows program [windows-programs]"`) {
		t.Error(said)
	}
}
