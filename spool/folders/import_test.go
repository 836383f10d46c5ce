package folders_test

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

const sourceValidity = 1234

func (f *fixture) importFolder(cmd folders.ImportFolder) folders.ImportFolderResult {
	f.t.Helper()
	cmd.Login, cmd.Source = login, max(cmd.Source, 1)
	return mustApply(f, cmd.Apply)
}

// importMessage imports the message with the given UID in the source into the inbox.
func (f *fixture) importMessage(uid folders.UID) (folders.UID, error) {
	cmd := folders.ImportMessage{Append: folders.Append{Login: login, Folder: folders.Inbox, Size: messageSize}, Key: folders.ImportKey{Copy: uint32(uid)},
		Source: 1, FolderName: "INBOX", UID: folders.SourceUID{UIDValidity: sourceValidity, UID: uid}, UIDL: "old-uidl"}
	return apply(f, func(tx *spool.Txn) (folders.UID, error) { return cmd.Apply(tx, []byte(messageData)) })
}

func (f *fixture) importMessages(uids ...folders.UID) {
	f.t.Helper()
	for _, uid := range uids {
		_, err := f.importMessage(uid)
		f.check(err)
	}
}

func TestOwnMailNeverTakesAUIDOfTheOldServer(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(2)
	inbox := folders.ImportFolder{Name: "INBOX", UIDValidity: sourceValidity, UIDNext: 10}
	f.importFolder(inbox)
	f.importMessages(1, 4)
	f.fillInbox(1)
	f.importFolder(inbox) // the import is resumed
	f.importMessages(9)
	inbox.Complete = true
	f.importFolder(inbox)
	f.wantUIDs("INBOX", 1, 4, 9, 100_010, 100_011, 100_012)
	if got := f.folder("INBOX").UIDValidity; got != sourceValidity {
		t.Errorf("UIDVALIDITY %d; want %d", got, sourceValidity)
	}

	// A client may now have seen the high UIDs, and would miss a lower one.
	inbox.Complete, inbox.UIDNext = false, 11
	f.importFolder(inbox)
	f.importMessages(10)
	f.wantUIDs("INBOX", 1, 4, 9, 100_010, 100_011, 100_012, 100_013)
}

func TestFolderWithTheSourcesUIDValidityByChanceGetsANewOne(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	before := f.folder("INBOX").UIDValidity
	if r := f.importFolder(folders.ImportFolder{Name: "INBOX", UIDValidity: before, UIDNext: 5}); r.KeepsUIDs || f.folder("INBOX").UIDValidity <= before {
		t.Errorf("result %+v, UIDVALIDITY %d; want a value above %d", r, f.folder("INBOX").UIDValidity, before)
	}
}

func TestMessageIsImportedOnceEvenAfterItsDeletion(t *testing.T) {
	f := newFixture(t)
	f.importFolder(folders.ImportFolder{Name: "INBOX", UIDValidity: sourceValidity, UIDNext: 3})
	f.quota = 0
	_, err := f.importMessage(2)
	wantKind(t, "an import over quota", err, mail.OverQuota)
	f.quota = 1 << 20
	f.importMessages(2)
	f.delete("INBOX", 2)
	_, err = f.importMessage(2)
	wantKind(t, "a second import", err, mail.Exists)
	f.wantStored(0)
}

func TestIMAPCopyDoesNotInheritAnImportedUIDL(t *testing.T) {
	f := newFixture(t)
	f.importMessages(1)
	mustApply(f, folders.Transfer{Selection: f.selection("INBOX", 1), To: folders.Inbox}.Apply)
	var uidls []string
	var err error
	for m := range (spool.Reader{R: f.store}).Messages(mailbox, 0, &err) {
		uidls = append(uidls, folders.ImportedUIDL(&m, m.To[0].Address))
	}
	f.check(err)
	wantSlice(t, "UIDLs", uidls, "old-uidl", "")
}

// A client that synchronizes during the import sees gaps, and would never fetch the UIDs that fill them later.
func TestUIDValidityChangesWhenTheImportIsComplete(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	before, inbox := f.folder("INBOX").UIDValidity, folders.ImportFolder{Name: "INBOX", UIDValidity: sourceValidity, UIDNext: 3}
	f.importFolder(inbox)
	f.importMessages(1)
	if got := f.folder("INBOX").UIDValidity; got == before || got == sourceValidity {
		t.Errorf("UIDVALIDITY %d during the import; want neither %d nor %d", got, before, sourceValidity)
	}
	f.importMessages(2)
	inbox.Complete = true
	if r := f.importFolder(inbox); !r.KeepsUIDs || f.folder("INBOX").UIDValidity != sourceValidity {
		t.Errorf("result %+v, UIDVALIDITY %d; want %d", r, f.folder("INBOX").UIDValidity, sourceValidity)
	}
	f.wantUIDs("INBOX", 1, 2, 100_003)
}

func TestCommandFromBeforeARenumberingChangesNothing(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	before, onLaggingNode := f.folder("INBOX"), f.selection("INBOX", 1)
	f.importFolder(folders.ImportFolder{Name: "INBOX", UIDValidity: sourceValidity, UIDNext: 2})
	f.importMessages(1)
	fromOldSession, err := f.reader.Select(login, before.Ref(), []folders.UID{1})
	f.check(err)
	for _, s := range []folders.Selection{onLaggingNode, fromOldSession} {
		wantKind(t, "flagging", f.run(folders.StoreFlags{Selection: s, Op: folders.FlagsAdd, FlagSet: folders.FlagSet{Flags: folders.Deleted}}.Apply), mail.Conflict)
		_, err = apply(f, folders.Transfer{Selection: s, To: f.folder("Trash").ID, Move: true}.Apply)
		wantKind(t, "a move", err, mail.Conflict)
		_, err = apply(f, folders.Delete{Selection: s}.Apply)
		wantKind(t, "a deletion", err, mail.Conflict)
	}
	f.wantUIDs("INBOX", 1, 100_002)
	f.delete("INBOX", 1)
	f.wantUIDs("INBOX", 100_002)
}

func TestUIDValidityOfTwoUsersIsUsedByNoFolder(t *testing.T) {
	for _, target := range []string{"INBOX", "Anna"} {
		for _, firstIsComplete := range []bool{true, false} {
			f := newFixture(t)
			first := folders.ImportFolder{Name: "INBOX", UIDValidity: sourceValidity, UIDNext: 2, Complete: firstIsComplete}
			second := folders.ImportFolder{Source: 2, Name: target, UIDValidity: sourceValidity, UIDNext: 2, Complete: true}
			f.importFolder(first)
			f.importMessages(1)
			f.importFolder(second)
			want := f.folder("INBOX").UIDValidity
			first.Complete = true
			f.importFolder(first) // both imports are repeated
			f.importFolder(second)
			if got := f.folder("INBOX").UIDValidity; got != want || got == sourceValidity || f.folder(target).UIDValidity == sourceValidity {
				t.Errorf("merge into %s, first import complete %t: INBOX has UIDVALIDITY %d and then %d, and the target has %d",
					target, firstIsComplete, want, got, f.folder(target).UIDValidity)
			}
		}
	}
}
