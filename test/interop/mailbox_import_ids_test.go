package interop

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestImportKeepsEveryFormOfDovecotsUIDLs(t *testing.T) {
	tier.Integration(t)
	s, d := newMailboxServer(t, ""), harness.NewDovecot(t)
	withHeader := func(uidl, subject string) string {
		return "Received: by x\nX-UIDL:  " + uidl + "\nSubject: " + subject + "\n\n"
	}
	mboxMessage := func(header string) string {
		return "From a Thu Nov 29 22:33:52 2001\n" + header + "\nSubject: " + fmt.Sprint(len(header)) + "\n\ntext\n\n"
	}
	for name, content := range map[string]string{
		"v3/Maildir/dovecot-uidlist": "3 V77 N9\n1 P :a,W=14\n2 W9 Psaved :b:2,\n3 :c\n4 :d\n5 :e\n6 :f\n",
		"v3/Maildir/cur/a,W=14:2,S":  "Subject: a\n\n", "v3/Maildir/cur/b:2,": withHeader("ignored", "b"),
		"v3/Maildir/cur/c:2,": withHeader("twice", "c"), "v3/Maildir/cur/d:2,": withHeader("twice", "d"),
		"v3/Maildir/cur/e:2,": testMessage("e"), "v3/Maildir/new/f": testMessage("f"),
		"v1/Maildir/dovecot-uidlist": "1 77 9\n4 a:2,\n", "v1/Maildir/cur/a:2,S": testMessage("a"),
		"mbox/mail/inbox": mboxMessage("X-IMAPbase: 77 0000000004\nX-UID: 2") + mboxMessage("X-UID: 4\nX-UIDL: kept") + mboxMessage("X-UID: 5"),
	} {
		requireNoError(t, os.MkdirAll(filepath.Dir(d.Home(name)), 0o700))
		writeFile(t, d.Home(name), content)
	}
	var got, want []string
	users := []string{"v3", "v1", "mbox"}
	for _, user := range users { // the imports come first, because Dovecot rewrites the files
		source := "--maildir=" + d.Maildir(user)
		if user == "mbox" {
			source = "--mbox=" + d.Home("mbox/mail")
		}
		ours := s.addMailbox(t, user)
		s.CLI("mailbox", "import", user, "--reuse-xuidl", source)
		got = append(got, ours.clientView()...)
	}
	d.Start("mail_location =", "pop3_reuse_xuidl = yes", "pop3_uidl_duplicates = rename") // it detects each user's format
	for _, user := range users {
		want = append(want, dovecotAccount(t, d, user).clientView()...)
	}
	expectSameView(t, "after the import", got, want)
	if len(got) != 10 {
		t.Errorf("compared %q; want 10 UIDLs", got)
	}
}

// Guarantee B29.
func TestImportDryRunPredictsLostUIDs(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	anna := s.addMailbox(t, "anna")
	expect := func(dir, warning string, flags ...string) {
		t.Helper()
		args := append([]string{"mailbox", "import", "anna", "-o", "json", "--maildir", dir}, flags...)
		dry := s.Try(append(args, "--dry-run")...)
		expectOutput(t, dry, 0, warning)
		var predicted, real map[string]any
		requireNoError(t, json.Unmarshal([]byte(dry.Stdout), &predicted), json.Unmarshal([]byte(s.Try(args...).Stdout), &real))
		if delete(predicted, "dry_run"); fmt.Sprint(predicted) != fmt.Sprint(real) {
			t.Errorf("the dry run reports\n%v\nand the import\n%v", predicted, real)
		}
	}
	anna.add("INBOX", testMessage("already here"), 2020)
	expect(writeMaildir(t, "anna", 77, 3), "already has 1 message")
	expect(writeMaildir(t, "anna", 77, 5), "the UID of 2 messages cannot be kept")
	expect(writeMaildir(t, "anna", 77, 5), "the UIDL of 5 messages cannot be kept", "--uidl-format", "%f")
	expect(writeMaildir(t, "bobb", 88, 2), "cannot keep its UIDVALIDITY", "--merge")
	expect(writeMaildir(t, "carl", 99, 2), `"new_uids":0`, "--merge", "--folder", "Carl")
}

func TestRepeatedImportSeparatesMessagesThatAnEarlierReleaseJoined(t *testing.T) {
	tier.Integration(t)
	s := newMailboxServer(t, "")
	const fromLine = "From - Tue, 01 Dec 2026 10:00:00 GMT"
	anna, joined := s.addMailbox(t, "anna"), []byte(testMessage("1")+"\r\n"+fromLine+"\r\n"+testMessage("2"))
	file := writeFile(t, t.TempDir()+"/inbox", fromLine+"\r\n"+string(joined))
	api := s.API
	source, err := api.StartMailboxImport(t.Context(), "anna", wire.StartMailboxImport{Source: wire.ImportSource{Path: file}})
	requireNoError(t, err)
	inbox, err := api.ImportFolder(t.Context(), "anna", wire.ImportFolder{Source: source.Number, Name: "INBOX", Complete: true})
	requireNoError(t, err)
	_, err = api.ImportMessage(t.Context(), "anna", client.MessageImport{Folder: inbox.ID, Date: time.Now(), Record: wire.ImportedMessage{
		SHA256: fmt.Sprintf("%x", sha256.Sum256(joined)), Source: source.Number, Folder: "INBOX", NameCRC: crc32.ChecksumIEEE([]byte(fromLine))}}, joined)
	requireNoError(t, err)

	expectOutput(t, s.Try("mailbox", "import", "anna", "--mbox", file), 0, "imported 2 messages", "imported separately")
	expectOutput(t, s.Try("mailbox", "import", "anna", "--mbox", file), 0, "imported 0 messages")
	anna.expectMessages("INBOX", 3)
}
