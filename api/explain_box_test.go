package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// told is one check of jansen's explanation, with the English for him.
func (w *town) told(t *testing.T, name string) wire.Check {
	t.Helper()
	e, err := w.admin.ExplainTo(w.ctx(), "jansen", "en", false, false)
	run(t, err)
	return check(t, e, name)
}

func TestAnAccountWithoutDomainsAndServerIsAMailbox(t *testing.T) {
	w := newTown(t)
	w.must(w.admin.AddAccount(w.ctx(), wire.Account{Login: "jansen"}))
	if e := w.explain(); e.Verdict != wire.OK || !strings.Contains(w.told(t, "domains").Says, "jansen@provider.example") {
		t.Errorf("%+v", e)
	}
	w.toldToHim("domains", wire.OK)
	advice, err := w.admin.Advice(w.ctx(), "jansen", "en", false)
	if err != nil || !strings.Contains(advice.Text, "jansen@provider.example is stored") || len(advice.Sections) != 1 {
		t.Errorf("%+v, %v", advice, err)
	}
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Addresses: &[]string{"192.0.2.10"}}))
	if c := w.told(t, "domains"); c.Verdict != wire.Bad || !strings.Contains(c.Says, "no domain yet") {
		t.Errorf("with a server: %+v", c)
	}
	w.toldToHim("domains", wire.Bad)
}

func TestWhoseMailboxIsFullIsToldToDelete(t *testing.T) {
	for queue, tidy := range map[string]bool{"mailbox/jansen": true, "account/jansen": false} {
		w := well(t)
		w.mail(queue, "anna@example.net", "jansen@provider.example", 2000, time.Minute)
		w.limits.Quota = 1000
		c := w.told(t, "quota")
		if c.Verdict != wire.Bad || strings.Contains(c.Advice, "empty Trash") != tidy || strings.Contains(c.Do, "empty Trash") != tidy {
			t.Errorf("%s: %+v", queue, c)
		}
	}
}

func TestAPushThatWaitsForPOP3IsToldOf(t *testing.T) {
	w := well(t)
	w.mail("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
	run(t, w.apply(func(m *spool.Txn) error {
		_, err := folders.AcquireLease{Login: "jansen", Node: "n1"}.Apply(m)
		return err
	}))
	if c := w.told(t, "next-attempt"); !strings.Contains(c.Found, "POP3") || !strings.Contains(c.Says, "POP3") {
		t.Errorf("%+v", c)
	}
	w.toldToHim("next-attempt", wire.Warn)
}

func TestMailboxesAreCountedApart(t *testing.T) {
	w := well(t)
	w.mail("account/jansen", "anna@example.net", "info@jansen.example", 100, time.Minute)
	w.mail("mailbox/jansen", "anna@example.net", "jansen@provider.example", 200, time.Minute)
	if s, err := w.admin.Status(w.ctx()); err != nil || s.Messages != 2 || s.Mailboxes != 1 || s.MailboxMessages != 1 || s.MailboxBytes != 200 {
		t.Errorf("%+v, %v", s, err)
	}
}
