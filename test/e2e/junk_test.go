package e2e

import (
	"fmt"
	"net"
	"net/smtp"
	"net/textproto"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const junkPassword = "a good password"

// converse sends the lines at once, and returns all that the server replies before it closes the connection.
func converse(t *testing.T, addr string, lines ...string) string {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	c, replies := textproto.NewConn(conn), ""
	c.ReadLine()
	c.PrintfLine("%s", strings.Join(lines, "\r\n"))
	for line, err := c.ReadLine(); err == nil; line, err = c.ReadLine() {
		replies += line + "\n"
	}
	return replies
}

func TestTaggedSpamIsFiledInJunkAndListedByPOP3(t *testing.T) {
	tier.Integration(t)
	imapAddr, popAddr := harness.FreeAddr(t, "127.0.0.1"), harness.FreeAddr(t, "127.0.0.1")
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"mailbox.imap.listen": []string{imapAddr}, "mailbox.pop3.listen": []string{popAddr}, "filter.lookups.resolver": []string{"127.0.0.1:1"},
		"filter.defaults": []string{"greylist=off", "recipients=off", "certain-spam=tag", "spam-score=500", "subject=[spam]"},
	}))
	s.Start()
	run := (&school{Server: s}).run
	run("account add jansen --plan paid --filtered --route 127.0.0.1:1", "domain add jansen.example --account jansen --kind catch-all",
		"domain add pushed.example --account jansen")
	s.TryInput(junkPassword+"\n", "account", "password", "jansen", "--stdin")
	user := "jansen"
	imap := func(commands ...string) string {
		return converse(t, imapAddr, slices.Concat([]string{fmt.Sprintf("a LOGIN %s %q", user, junkPassword)}, commands, []string{"z LOGOUT"})...)
	}
	uidls := func(commands ...string) []string {
		replies := converse(t, popAddr, slices.Concat([]string{"USER " + user, "PASS " + junkPassword}, commands, []string{"UIDL", "QUIT"})...)
		return regexp.MustCompile(`(?m)\w+\.\w{16}$`).FindAllString(replies, -1)
	}
	want := func(what string, inbox, junk int) {
		t.Helper()
		harness.Retry(t, what, func() error {
			got := imap("b STATUS INBOX (MESSAGES)", "c STATUS Junk (MESSAGES)")
			if !regexp.MustCompile(fmt.Sprintf(`(?s)INBOX"? \(MESSAGES %d\).*Junk"? \(MESSAGES %d\)`, inbox, junk)).MatchString(got) {
				return fmt.Errorf("want %d in INBOX and %d in Junk:\n%s", inbox, junk, got)
			}
			return nil
		})
	}
	const forged = "X-Bsmtpd-Filter: verdict=tag; score=9.0; junk=on;\r\nX-Spam-Flag: YES\r\nFrom: anna@sender.example\r\nSubject: Hello\r\n\r\n"
	spam := []byte(forged + "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X\r\n")

	send(t, s.SMTP(), "info@jansen.example", spam)
	send(t, s.SMTP(), "info@jansen.example", spam)
	send(t, s.SMTP(), "info@jansen.example", []byte(forged+"See you tomorrow.\r\n"))
	first := uidls()
	want("the verdict selects the folder", 1, 2)
	imap("b SELECT Junk", "c UID MOVE 1 INBOX")
	want("a move to INBOX", 2, 1)
	if got := uidls(); len(first) != 3 || !slices.Equal(got, first) {
		t.Fatalf("POP3 lists %q, and listed %q before", got, first)
	}
	imap("b SELECT INBOX", "c UID MOVE 2 Junk")
	for _, format := range []string{"maildir", "mbox"} {
		dir := filepath.Join(t.TempDir(), "export")
		user = format
		run("account add "+user+" --plan paid", "mailbox export jansen --"+format+" "+dir, "mailbox import "+user+" --"+format+" "+dir)
		s.TryInput(junkPassword+"\n", "account", "password", user, "--stdin")
		want("an import restores the folders", 1, 2)
		if got := uidls(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(first[1:]))) {
			t.Errorf("after an import from %s, POP3 lists %q, want %q", format, got, first[1:])
		}
	}
	user = "jansen"
	if got := uidls("DELE 1"); !slices.Equal(got, first[2:]) {
		t.Errorf("POP3 lists %q, want %q", got, first[2:])
	}
	want("POP3 deletes only what the filter filed", 1, 1)

	run("domain set jansen.example --certain-spam quarantine")
	send(t, s.SMTP(), "info@jansen.example", spam)
	run("quarantine release --account jansen")
	want("released mail goes to INBOX", 2, 1)

	run("domain set jansen.example --certain-spam tag", "account set jansen --junk off")
	send(t, s.SMTP(), "info@jansen.example", spam)
	want("the setting is off", 3, 1)

	run("account set jansen --junk=")
	send(t, s.SMTP(), "info@pushed.example", spam)
	s.WaitDeferred("jansen", 1)
	user = "info@pushed.example"
	s.TryInput(junkPassword+"\n", "mailbox", "add", user, "--stdin")
	s.RetryQueues()
	want("queued spam follows its address to a user mailbox", 0, 1)
	send(t, s.SMTP(), user, spam)
	want("a user mailbox has its owner's setting", 0, 2)

	user = "jansen"
	run("domain add other.example --account jansen --kind catch-all")
	for i, setting := range []string{"--junk off", "--junk= --filtering off", "--filtering= --certain-spam quarantine"} {
		run("domain set other.example " + setting)
		for _, to := range [][]string{{"a@jansen.example", "a@other.example"}, {"a@other.example", "a@jansen.example"}} {
			if err := smtp.SendMail(s.SMTP(), nil, "anna@sender.example", to, spam); err != nil {
				t.Fatal(err)
			}
		}
		want("another recipient has "+setting, []int{7, 11, 13}[i], 1)
	}
}

func TestDeletedJunkFolderIsReplacedForAllClients(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.send(catalog, owner)
	o.imap("office", `RENAME Junk "Deleted Items/Junk"`, "CREATE Junk")
	act := func(folder, action string) {
		t.Helper()
		box, err := o.api.Mailbox(t.Context(), "office")
		i := slices.IndexFunc(box.Folders, func(f wire.MailFolder) bool { return f.Use == folder })
		if err != nil || i < 0 || !strings.EqualFold(box.Folders[i].Name, folder) {
			t.Fatalf("wrong folder for the use %s: %+v, %v", folder, box.Folders, err)
		}
		if _, err := o.api.ActOnMail(t.Context(), "office", box.Folders[i].ID, wire.MailAction{Action: action, UIDs: []int64{1}}); err != nil {
			t.Fatal(err)
		}
	}
	want := func(folder string) {
		t.Helper()
		if got := o.imap("office", "STATUS "+folder+" (MESSAGES)"); !strings.Contains(got, "(MESSAGES 1)") {
			t.Errorf("the message is not in %s: %s", folder, got)
		}
	}
	act(wire.UseInbox, "junk")
	want("Junk")
	act(wire.UseJunk, "not_junk")
	want("INBOX")
	if got := o.imap("office", `LIST "" "Deleted Items/*"`); strings.Contains(got, `\Junk`) {
		t.Errorf("the deleted folder keeps its special use: %s", got)
	}
}
