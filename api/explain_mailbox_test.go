package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// explainCheck returns one check of jansen's explanation, with the customer text in English.
func (fx *fixture) explainCheck(t *testing.T, name string) wire.Check {
	t.Helper()
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", false, false)
	noError(t, err)
	return findCheck(t, e, name)
}

func TestAnAccountWithoutDomainsAndServerIsAMailbox(t *testing.T) {
	fx := newFixture(t)
	fx.must(fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "jansen"}))
	if e := fx.explain(); e.Verdict != wire.OK || !strings.Contains(fx.explainCheck(t, "domains").Says, "jansen@provider.example") {
		t.Errorf("%+v", e)
	}
	fx.wantCustomerText("domains", wire.OK)
	advice, err := fx.admin.SetupGuide(fx.ctx(), "jansen", "en", false)
	if err != nil || !strings.Contains(advice.Text, "jansen@provider.example is stored") || len(advice.Sections) != 1 {
		t.Errorf("%+v, %v", advice, err)
	}
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Addresses: &[]string{"192.0.2.10"}}))
	if c := fx.explainCheck(t, "domains"); c.Verdict != wire.Bad || !strings.Contains(c.Says, "no domain yet") {
		t.Errorf("with a server: %+v", c)
	}
	fx.wantCustomerText("domains", wire.Bad)
}

func TestExplainAdvisesEmptyingAFullMailbox(t *testing.T) {
	for queue, wantDeleteAdvice := range map[string]bool{"mailbox/jansen": true, "account/jansen": false} {
		fx := newHealthyFixture(t)
		fx.enqueue(queue, "anna@example.net", "jansen@provider.example", 2000, time.Minute)
		fx.limits.Quota = 1000
		c := fx.explainCheck(t, "quota")
		if c.Verdict != wire.Bad || strings.Contains(c.Advice, "empty Trash") != wantDeleteAdvice || strings.Contains(c.Do, "empty Trash") != wantDeleteAdvice {
			t.Errorf("%s: %+v", queue, c)
		}
	}
}

func TestExplainFollowsTheLimitOfAMailboxBesideAServer(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("mailbox/jansen", "anna@example.net", "jansen@provider.example", 7500, time.Minute)
	fx.limits.Quota = 10_000
	c := fx.explainCheck(t, "quota")
	if c.Verdict != wire.Warn || !strings.Contains(c.Found, "leaves a tenth") || !strings.Contains(c.Do, "empty Trash") {
		t.Errorf("%+v", c)
	}
}

func TestStatusNamesTheAccountsThatRefuseMail(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 7500, time.Minute)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return quota.SetWarning(txn.Tx, "jansen", quota.Warning{Threshold: quota.CriticalPercent})
	}))
	for limit, want := range map[int64]bool{7500: true, 10_000: false} {
		fx.limits.Quota = limit
		s, err := fx.admin.Status(fx.ctx())
		if got := strings.Contains(strings.Join(s.Warnings, "\n"), "refusing mail: jansen;"); err != nil || got != want {
			t.Errorf("with a quota of %d bytes: %q, %v", limit, s.Warnings, err)
		}
	}
}

func TestExplainReportsAPushWaitingForPOP3(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := folders.AcquireLease{Login: "jansen", Node: "n1"}.Apply(txn)
		return err
	}))
	if c := fx.explainCheck(t, "next-attempt"); !strings.Contains(c.Found, "POP3") || !strings.Contains(c.Says, "POP3") {
		t.Errorf("%+v", c)
	}
	fx.wantCustomerText("next-attempt", wire.Warn)
}

func TestMailboxesAreCountedApart(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
	fx.enqueue("mailbox/jansen", "anna@example.net", "jansen@provider.example", 200, time.Minute)
	if s, err := fx.admin.Status(fx.ctx()); err != nil || s.Messages != 2 || s.Mailboxes != 1 || s.MailboxMessages != 1 || s.MailboxBytes != 200 {
		t.Errorf("%+v, %v", s, err)
	}
}
