package partial

import (
	"strings"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/policy"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func TestRestoreKeepsTheJunkDefault(t *testing.T) {
	for _, want := range []string{policy.On, ""} {
		t.Run("default="+want, func(t *testing.T) {
			f := newFixture(t)
			if want == "" { // recreate the account as an older release has it
				old := machine.AccountBackup{Account: *f.account()}
				f.removeAccount()
				token := propose(f, machine.StartRestore{Login: login, Customer: old.Account.Created, Account: &old}).Token
				propose(f, machine.RestoreSettings{Token: token, Last: true})
			}
			propose(f, policy.Put{Scope: policy.Scope{Login: login}, Set: policy.Settings{"spam": "reject"}})
			b := f.backup()
			f.removeAccount()
			f.restore(b, Request{}, 0, 0)
			stored, err := f.node.Policy().StoredSettings(policy.Scope{Login: login})
			own, defaults := stored.Split()
			if own.String() != "spam=reject" || defaults[policy.KeyJunk] != want || err != nil {
				t.Errorf("settings %v, defaults %v, %v; want the default %q", own, defaults, err, want)
			}
		})
	}
}

func (f *fixture) receiveSpam(subjects ...string) {
	f.Helper()
	header := policy.Summary{Verdict: policy.Tag, Junk: true}.Header(policy.Key{}, policy.MessageIdentity{})
	for _, subject := range subjects {
		body := text(subject, 100)
		m := spool.EnqueueFiltered{Copies: []spool.Copy{{PrependHeaders: header}},
			Enqueue: spool.Enqueue{Targets: []spool.Target{target(mailboxQueue, "info@jansen.example")}, Size: int64(len(body))}}
		_, err := f.node.StoreMessage(f.Context(), intake.Message{Mail: m}, strings.NewReader(body), nil)
		f.must(err)
	}
}

func (f *fixture) wantAutoFiled(folder string) {
	f.Helper()
	if got := f.entries(folder); len(got) != 1 || !got[0].AutoFiled {
		f.Errorf("%s has %+v, want one entry from the filter", folder, got)
	}
}

func TestRestoredSpamReturnsToWhereItWas(t *testing.T) {
	f := newFixture(t)
	f.receiveSpam("wanted", "filed by the customer", "filed by the filter")
	for _, move := range [][2]string{{"Junk", "INBOX"}, {"Junk", "Archive"}, {"Archive", "Junk"}} {
		propose(f, folders.Transfer{Selection: f.selectFirst(move[0], 1), To: f.folder(move[1]).ID, Move: true})
	}
	inbox, b := f.contents("INBOX"), f.backup()
	f.expunge("INBOX", 1)
	f.expunge("Junk", 2)
	f.restore(b, Request{}, 3, 0)
	f.wantContents("INBOX", inbox)
	if junk := f.entries("Junk"); len(junk) != 2 || junk[0].AutoFiled == junk[1].AutoFiled {
		t.Errorf("Junk has %+v, want one entry from the filter and one from the customer", junk)
	}
}

func TestImportedSpamIsRestoredToJunk(t *testing.T) {
	f := newFixture(t)
	junk, body := f.folder("Junk").ID, text("spam", 100)
	_, err := f.node.ImportMail(f.Context(), folders.ImportMessage{Append: folders.Append{Login: login, Folder: junk, Size: int64(len(body))},
		Source: 1, FolderName: "Junk", UIDL: "000000000S003.0123456789ABCDEF"}, strings.NewReader(body))
	f.must(err)
	b := f.backup()
	f.expunge("Junk", 1)
	f.restore(b, Request{}, 1, 0)
	f.wantAutoFiled("Junk")
}

func TestRecreatedAccountHasItsSpamInTheRenamedFolder(t *testing.T) {
	f := newFixture(t)
	f.receiveSpam("spam")
	f.do(folders.Manage{Login: login, Op: folders.Rename, Name: f.folder("Junk").Name, NewName: "Spam"})
	b := f.backup()
	f.removeAccount()
	f.restore(b, Request{}, 1, 0)
	f.wantAutoFiled("Spam")
}

func TestJunkOfAPOP3MailboxCanBeSelected(t *testing.T) {
	f := newFixture(t)
	f.receiveSpam("spam")
	f.receive(text("wanted", 100), target(mailboxQueue, "info@jansen.example"))
	b := f.backup()
	f.purge(mailboxQueue)
	f.restore(b, Request{Folder: "Junk"}, 1, 0)
	f.wantAutoFiled("Junk")
	f.restore(b, Request{Folder: "INBOX"}, 1, 0)
	if got := f.restore(b, Request{}, 0, 2); got.Moved != 0 {
		t.Errorf("%d messages count as moved", got.Moved)
	}
}
