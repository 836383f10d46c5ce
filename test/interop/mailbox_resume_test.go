package interop

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/emersion/go-imap/v2/imapclient"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// writeMaildir creates a Maildir whose inbox has count messages with the UIDs from 1.
func writeMaildir(t *testing.T, owner string, uidValidity, count int) string {
	dir, uidList := t.TempDir(), fmt.Sprintf("3 V%d N%d\n", uidValidity, count+1)
	requireNoError(t, os.Mkdir(dir+"/cur", 0o700))
	for uid := 1; uid <= count; uid++ {
		writeFile(t, fmt.Sprintf("%s/cur/%d:2,", dir, uid), testMessage(fmt.Sprint(owner, uid)))
		uidList += fmt.Sprintf("%d :%d\n", uid, uid)
	}
	writeFile(t, dir+"/dovecot-uidlist", uidList)
	return dir
}

// cutUploads proxies the API. It passes every third upload on, and closes the connection instead of returning the
// response.
func cutUploads(t *testing.T, target string) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	requireNoError(t, err)
	t.Cleanup(func() { l.Close() })
	var uploads atomic.Int64
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				client.Close()
				continue
			}
			go func() { io.Copy(server, client); server.Close() }()
			go func() {
				defer client.Close()
				for buf := make([]byte, 64<<10); ; {
					n, err := server.Read(buf)
					if err != nil || bytes.Contains(buf[:n], []byte(`{"uid":`)) && uploads.Add(1)%3 == 0 {
						return
					}
					client.Write(buf[:n])
				}
			}()
		}
	}()
	return l.Addr().String()
}

func expectOutput(t *testing.T, r harness.Result, code int, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if r.Code != code || !strings.Contains(r.Output(), text) {
			t.Fatalf("exit code %d; want %d and %q in:\n%s", r.Code, code, text, r.Output())
		}
	}
}

func (a mailAccount) expectMessages(folder string, want uint32) {
	a.t.Helper()
	a.withIMAP(func(c *imapclient.Client) {
		if selected, err := c.Select(folder, nil).Wait(); err != nil || selected.NumMessages != want {
			a.t.Fatalf("%s: %+v, %v; want %d messages", folder, selected, err, want)
		}
	})
}

// Guarantee B29.
func TestInterruptedImportStoresEveryMessageOnce(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	interrupted, reference, dir := s.addMailbox(t, "anna"), s.addMailbox(t, "reference"), writeMaildir(t, "anna", 77, 8)
	s.CLI("mailbox", "import", "reference", "--maildir", dir)
	args := []string{"mailbox", "import", "anna", "--maildir", dir, "--token-file", filepath.Join(s.Data, "api-token"), "--server"}
	run := func() harness.Result {
		return harness.Run(t, "", append(append([]string{harness.Program(t)}, args...), cutUploads(t, s.Addr("api.address")))...)
	}
	expectOutput(t, run(), 1, "repeat the command")
	s.Kill()
	s.Start()
	expectOutput(t, run(), 1, "repeat the command")
	expectOutput(t, run(), 0, "imported 2 messages", "6 messages already imported")
	for _, a := range []*mailAccount{&interrupted, &reference} {
		a.imap, a.pop3 = s.Addr("mailbox.imap.listen"), s.Addr("mailbox.pop3.listen")
	}
	expectSameView(t, "after two interruptions", interrupted.clientView("INBOX"), reference.clientView("INBOX"))
}

func TestImportRefusesWhatTheOperatorMustDecide(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	anna, dir := s.addMailbox(t, "anna"), writeMaildir(t, "anna", 77, 3)
	run := func(dir string, flags ...string) harness.Result {
		return s.Try(append([]string{"mailbox", "import", "anna", "--maildir", dir}, flags...)...)
	}
	large := writeFile(t, dir+"/cur/large", testMessage("large")+strings.Repeat("x\n", 1<<20))
	s.CLI("account", "set", "anna", "--quota", "3MiB") // the file fits, but not with CRLF
	expectOutput(t, run(dir), 1, "bsmtpd account set anna --quota")
	writeFile(t, large, "\x1f\x8b damaged")
	expectOutput(t, run(dir, "--dry-run"), 1, "would import 3 messages", "cur/large")
	anna.expectMessages("INBOX", 0)

	anna.add("INBOX", testMessage("already here"), 2020)
	anna.withIMAP(func(c *imapclient.Client) {
		_, err := c.Select("INBOX", nil).Wait()
		requireNoError(t, err)
		expectOutput(t, run(dir), 1, "imported 3 messages", "cur/large")
		if c.Noop().Wait() == nil {
			t.Error("a session continues although its UIDs now name other messages")
		}
	})
	anna.expectMessages("INBOX", 4)

	requireNoError(t, os.Remove(large), os.Rename(dir, dir+".moved"))
	anna.expunge("INBOX", 2)
	expectOutput(t, run(dir+".moved"), 0, "imported 0 messages", "1 message imported before and deleted here")
	expectOutput(t, run(dir+".moved", "--reimport"), 0, "imported 1 message")

	// Bob's Maildir was created in the same second, so it has the same UIDVALIDITY and UIDLs.
	bob := writeMaildir(t, "bobb", 77, 3)
	expectOutput(t, run(bob), 1, "--merge")
	expectOutput(t, run(bob, "--merge"), 0, "imported 3 messages")
	expectOutput(t, run(bob), 0, "imported 0 messages")
	anna.expectMessages("INBOX", 7)
	seen := map[string]bool{}
	for _, line := range anna.clientView() {
		if seen[line] {
			t.Errorf("two messages have the %s", line)
		}
		seen[line] = true
	}
}

// Both users have the same UIDVALIDITY and UIDLs, and the same first message.
func TestMergeInvalidatesUIDsAndUIDLsThatBothUsersHave(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	anna, bob := s.addMailbox(t, "anna"), writeMaildir(t, "bobb", 77, 3)
	writeFile(t, bob+"/cur/1:2,", testMessage("anna1"))
	s.CLI("mailbox", "import", "anna", "--maildir", writeMaildir(t, "anna", 77, 3))
	cached := anna.clientView()
	s.CLI("mailbox", "import", "anna", "--maildir", bob, "--merge")
	anna.expectMessages("INBOX", 5)
	for _, line := range anna.clientView("INBOX") {
		if slices.Contains(cached, line) || strings.Contains(line, "UIDVALIDITY 77,") {
			t.Errorf("a client of the second user would trust its cache: %s", line)
		}
	}
}

func TestImportAndExportAppearInTheCustomersAuditLog(t *testing.T) {
	tier.Integration(t)
	s, source, destination := newMailboxServer(t, ""), writeMaildir(t, "jansen", 77, 1), t.TempDir()
	s.CLI("mailbox", "import", "jansen", "--maildir", source)
	s.CLI("mailbox", "export", "jansen", "--mbox", destination)
	expectOutput(t, s.Try("account", "audit", "jansen", "-o", "json"), 0, "mailbox import", `\"`+source, "mailbox export", destination)
}
