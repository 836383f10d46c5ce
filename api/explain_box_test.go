package api

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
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
	run(t, w.apply(func(m *spool.Moves) error {
		_, err := folders.Borrow{Login: "jansen", Node: "n1"}.Apply(m)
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

func TestWhoCollectsIsToldThePortsThatHeCanReach(t *testing.T) {
	at := func(ip string, port int) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: port} }
	open := doors{host: "mail.provider.example", pop3: portsOf(nil, []net.Addr{at("127.0.0.1", 2110)}, true),
		imap: portsOf([]net.Addr{at("::", 993), at("192.0.2.1", 993)}, []net.Addr{at("192.0.2.1", 143)}, true)}
	for _, book := range []string{adviceEN, adviceNL} {
		a := advising{texts: i18n.Parse(book), boxOnly: true, doors: open, out: wire.Advice{Account: "jansen"}}
		a.write(&directory.Account{Login: "jansen"}, nil, "", "")
		text := fmt.Sprint(a.out.Sections)
		for part, want := range map[string]bool{"mail.provider.example": true, " jansen ": true, ": 993 (SSL/TLS), 143 (STARTTLS).": true, "2110": false} {
			if strings.Contains(text, part) != want {
				t.Errorf("%q in %s", part, text)
			}
		}
	}
	if got := portsOf(nil, []net.Addr{at("192.0.2.1", 143)}, false); fmt.Sprint(got) != "[143]" {
		t.Errorf("without a certificate he is told %q", got)
	}
}
