package notice

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (f *announceFixture) virusComposer() Composer {
	return Composer{Hostname: "mx.provider.example", Router: f.router(), Now: func() mail.Time { return f.now }}
}

func TestAVirusNoticeReachesAnOwnerWithoutAContactInTheirLanguage(t *testing.T) {
	f := newAnnounceFixture(t)
	f.addCustomer("anna", "", "")
	f.addCustomer("bert", "", directory.Locale("nl"))
	c := f.virusComposer()
	for login, last := range map[mail.Login]string{"anna": "further viruses", "bert": "Verdere virussen"} {
		m := &spool.Message{Queue: spool.AccountQueue(login), From: "eve@world.example", To: []spool.Recipient{{Address: "info@example.com"}}}
		e, body, err := c.Virus(m, "Test.Evil", true)
		if err != nil || len(e.Targets) != 1 || e.Targets[0].Queue != spool.MailboxQueue(login) {
			t.Fatalf("the notice for %s goes to %+v: %v", login, e.Targets, err)
		}
		text := strings.Join(strings.Fields(string(body)), " ")
		for _, want := range []string{"Test.Evil", "eve@world.example", "info@example.com", last} {
			if !strings.Contains(text, want) {
				t.Errorf("the notice lacks %q:\n%s", want, body)
			}
		}
	}
}

func TestAVirusNoticeGoesToTheCustomersServerIfThereIsNoContact(t *testing.T) {
	f := newAnnounceFixture(t)
	f.addCustomer("anna", "", "")
	f.addDomain(directory.Domain{Name: "anna.example", Login: "anna"})
	c := f.virusComposer()
	m := &spool.Message{Queue: "account/anna", To: []spool.Recipient{{Address: "info@anna.example"}}}
	e, _, err := c.Virus(m, "Test.Evil", false)
	if err != nil || len(e.Targets) != 1 || e.Targets[0].Queue != m.Queue || e.Targets[0].To[0].Address != "postmaster@anna.example" {
		t.Errorf("the notice goes to %+v: %v", e.Targets, err)
	}
}
