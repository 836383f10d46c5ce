package backup

import (
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestMailboxesReturnWithTheirDomainAndFromABackup(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const anna, bob, password = "anna@jansen.example", "bob@jansen.example", "a password of a user"
	s := newServer(t, harness.Settings{"backup.repo": t.TempDir(), "mailbox.pop3.listen": []string{harness.FreeAddr(t, "127.0.0.1")}})
	s.Start()
	addCustomer(s)
	expectMail := func(user string) (uid string) {
		t.Helper()
		c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), strings.Replace(user, "@", "_", 1), password, harness.Timeout)
		defer c.Close()
		uids := c.UIDs()
		if len(uids) != 1 || !strings.Contains(string(c.Retrieve(1)), "Subject: for "+user) {
			t.Fatalf("%s has %q: %v", user, uids, c.Err)
		}
		c.Command("QUIT")
		return uids[0]
	}
	for _, user := range []string{anna, bob} {
		if _, err := s.API.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: mail.Address(user), Password: &wire.SetPassword{Password: password}}); err != nil {
			t.Fatal(err)
		}
		if err := smtp.SendMail(s.SMTP(), nil, "a@sender.example", []string{user}, []byte("Subject: for "+user+"\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
	}
	uid := expectMail(anna)
	create(t, s)

	if out := s.Try("domain", "remove", "jansen.example").Output(); !strings.Contains(out, "2 mailboxes and their mail") {
		t.Errorf("the removal printed %q", out)
	}
	s.CLI("domain", "add", "jansen.example", "--account", "jansen")
	if got := expectMail(anna); got != uid {
		t.Errorf("the UIDL has changed from %s to %s", uid, got)
	}

	if _, err := s.API.RemoveUserMailbox(t.Context(), "jansen", anna, true); err != nil {
		t.Fatal(err)
	}
	s.CLI("backup", "restore", "--account", "Anna@Jansen.example")
	expectMail(anna)

	s.CLI("domain", "remove", "jansen.example")
	expectFailure(t, s.Try("account", "remove", "jansen"), "bsmtpd mailbox remove --purge anna_jansen.example bob_jansen.example")
	s.CLI("domain", "purge", "jansen.example")
	s.CLI("account", "remove", "jansen")
	s.CLI("backup", "restore", "--account", "jansen")
	expectMail(anna)
	expectMail(bob)
}
