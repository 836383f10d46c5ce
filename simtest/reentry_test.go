package simtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

func (w *World) actOnMail(action string, f wire.Filter) {
	w.t.Helper()
	w.mustCallAPI(action, func(ctx context.Context, c *client.Client) error {
		_, err := c.Act(ctx, wire.Action{Action: action, Filter: &f}, nil)
		return err
	})
	w.Sleep(2 * time.Second)
}

func (w *World) removeRule(r wire.Rule) {
	w.t.Helper()
	w.mustCallAPI("rule remove", func(ctx context.Context, c *client.Client) error {
		_, err := c.RemoveRule(ctx, r.ID, "")
		return err
	})
	w.Sleep(2 * time.Second)
}

func releaseQuarantine(ctx context.Context, c *client.Client) error {
	_, err := c.ActOnQuarantine(ctx, wire.Action{Action: "release", All: true}, nil)
	return err
}

func (w *World) wantHeld(when string, held, total int64) {
	w.t.Helper()
	if q, _, err := w.cluster.spoolState().Queue(spool.AccountQueue("jansen")); err != nil || q.Held != held || q.Messages != total {
		w.Fatalf("%s: %d of %d messages are held, want %d of %d; %v", when, q.Held, q.Messages, held, total, err)
	}
}

func TestAMirrorDoesNotBypassAHold(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		resend := func() {
			_, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, Again: true})
			w.must("mirror send", err)
			w.Sleep(2 * time.Second)
		}
		w.quarantine("jansen", "early")
		w.mustCallAPI("quarantine release", releaseQuarantine)
		w.Sleep(2 * time.Second)
		rule := w.addRule(wire.RuleTerms{Action: "hold", Subject: "/early|late/"}, "1h")
		resend()
		w.wantHeld("a copy of mail that was delivered before the rule", 1, 1)

		w.quarantine("jansen", "late")
		w.mustCallAPI("quarantine release", releaseQuarantine)
		w.removeRule(rule)
		resend()
		w.wantHeld("after the rule has ended, with a copy of held mail", 3, 3)

		w.actOnMail("remove", wire.Filter{Rule: rule.ID})
		w.Sleep(2 * time.Minute) // the rule is deleted
		resend()
		if rules := w.allRules(); len(rules) != 1 || !rules[0].HasLeftoverHolds() || rules[0].Held != 1 {
			w.Fatalf("with a copy of held mail that was removed, the rules are %+v", rules)
		}
		w.actOnMail("release", wire.Filter{Rule: rule.ID})
		w.wantHeld("released", 0, 0)
	})
}

func TestRequeuedMailIsNotStrandedByARuleThatHasGone(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, nil, func(w *World) {
		jansen := w.AddAccount("jansen")
		for delivered, action := range []string{"suspend", "hold"} {
			rule := w.addRule(wire.RuleTerms{Action: action, Account: "jansen"}, "1h")
			id := w.SendMail(1)[0].Acceptances()[0].ID
			w.Remove(id)
			w.removeRule(rule)
			w.Requeue(id)
			w.Sleep(2 * time.Minute)
			if rules := w.allRules(); action == "hold" {
				if len(rules) != 1 || rules[0].ID != rule.ID || !rules[0].HasLeftoverHolds() {
					w.Fatalf("the rule of the held message is not listed: %+v", rules)
				}
				w.wantHeld("requeued", 1, 1)
				w.actOnMail("release", wire.Filter{Rule: rule.ID})
			}
			if got, rules := len(jansen.Deliveries()), w.allRules(); got != delivered+1 || len(rules) != 0 {
				w.Fatalf("%s: %d messages were delivered, and the rules are %+v", action, got, rules)
			}
		}
	})
}

func TestAPowerFailureDuringAQuarantineReleaseLosesNoCopy(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	for steps := 2; steps <= 14; steps += tier.Pick(4, 2, 1) { // the release takes about 12 disk operations
		t.Run(fmt.Sprint(steps), func(t *testing.T) {
			RunWith(t, uint64(steps), cheapPasswords, func(w *World) {
				w.AddAccount("jansen")
				w.SetOffline("jansen")
				w.setMirror(wire.SetMirror{Password: mirrorPassword})
				w.quarantine("jansen", "first")
				w.quarantine("jansen", "second")
				w.CrashAfter(steps)
				w.Logf("quarantine release: %v", w.cluster.callAPI(releaseQuarantine))
				w.Crash()
				w.Restart()
				q, _, err := w.cluster.spoolState().Queue(spool.AccountQueue("jansen"))
				if m := w.getMirror(); err != nil || m.Copies != q.Messages || m.Missed != 0 {
					w.Errorf("%d messages were released (%v), with %d copies and %d missed", q.Messages, err, m.Copies, m.Missed)
				}
			})
		})
	}
}

// The dry run and the rule agree: neither touches stored mail, and mail for a mailbox is never suspended.
func TestANewRuleLeavesStoredMailAlone(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		w.mustCallAPI("a mailbox domain", func(ctx context.Context, c *client.Client) error {
			_, err := c.PutDomain(ctx, wire.Domain{Name: "jansen.example", Login: "jansen", Kind: "catch-all"})
			return err
		})
		w.quarantine("jansen", "stored")
		w.mustCallAPI("quarantine release", releaseQuarantine)
		for action, accepted := range map[string]int64{"hold": 1, "suspend": 0} {
			terms := wire.RuleTerms{Action: action, Account: "jansen"}
			w.mustCallAPI("dry run", func(ctx context.Context, c *client.Client) error {
				dry, err := c.TestRule(ctx, wire.NewRule{RuleTerms: terms})
				if dry.Queued != 0 || dry.Taken != accepted {
					w.Errorf("dry run of %s: %+v", action, dry)
				}
				return err
			})
			w.addRule(terms, "1m")
		}
		if q, _, err := w.cluster.spoolState().Queue(spool.MailboxQueue("jansen")); err != nil || q.Messages != 1 || q.Held != 0 {
			w.Errorf("the mailbox has %+v, %v", q, err)
		}
	})
}
