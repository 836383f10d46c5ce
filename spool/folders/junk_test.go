package folders_test

import (
	"fmt"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

const junkHeader = "X-Bsmtpd-Filter: verdict=tag; score=6.0; junk=on;\r\n\tkey=1; sig=x\r\n"

func (f *fixture) enqueueWith(headers string, q spool.QueueName) mail.ID {
	f.t.Helper()
	c := spool.EnqueueFiltered{Copies: []spool.Copy{{PrependHeaders: headers}},
		Enqueue: spool.Enqueue{Size: messageSize, Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: alice}}}}}}
	return mustApply(f, func(tx *spool.Txn) (spool.EnqueueResult, error) { return tx.EnqueueFiltered(c, []byte(messageData)) }).ID
}

// wantPlace checks the folder of a message in the mailbox, and whether POP3 lists it.
func (f *fixture) wantPlace(id mail.ID, folder string, listed bool) {
	f.t.Helper()
	at, err := f.reader.Locations(spool.Item{Queue: mailbox, ID: id})
	f.check(err)
	filed := slices.Contains(slices.Collect(f.reader.FiledCopies(login, &err)), folders.Copy{ID: id, To: alice})
	if len(at) != 1 || at[0].Folder != f.folder(folder).ID || filed == listed || err != nil {
		f.t.Errorf("message at %+v, listed by POP3: %v, %v; want folder %s, listed: %v", at, !filed, err, folder, listed)
	}
}

func TestTaggedSpamFindsItsFolder(t *testing.T) {
	remove := func(f *fixture) { f.check(f.manage(folders.Remove, "Junk", "")) }
	for name, c := range map[string]struct {
		before func(*fixture)
		folder string
	}{
		"default":                {func(*fixture) {}, "Junk"},
		"renamed":                {func(f *fixture) { f.check(f.manage(folders.Rename, "Junk", "Spam")) }, "Spam"},
		"replaced":               {func(f *fixture) { f.check(f.manage(folders.Rename, "Junk", "Archive/2025")); f.create("Junk") }, "Junk"},
		"unsubscribed":           {func(f *fixture) { f.check(f.manage(folders.Unsubscribe, "Junk", "")) }, "Junk"},
		"removed":                {remove, "Junk"},
		"moved to Trash":         {func(f *fixture) { f.check(f.manage(folders.Rename, "Junk", "Trash/Junk")) }, "Junk"},
		"moved to Deleted Items": {func(f *fixture) { f.check(f.manage(folders.Rename, "Junk", "Deleted Items/Junk")) }, "Junk"},
		"name of Trash":          {func(f *fixture) { remove(f); f.check(f.manage(folders.Rename, "Trash", "Junk")) }, "INBOX"},
		"older member":           {func(f *fixture) { f.version = 22 }, "INBOX"},
		"out of UIDs": {func(f *fixture) {
			f.rewriteFolder(f.folder("Junk").ID, folders.Folder{Name: "Junk", SpecialUse: folders.Junk, UIDNext: folders.MaxUID})
		}, "INBOX"},
		"too many folders": {func(f *fixture) {
			remove(f)
			for i := range folders.MaxFolders {
				f.rewriteFolder(folders.FolderID(100+i), folders.Folder{Name: fmt.Sprint(i), UIDNext: 1})
			}
		}, "INBOX"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c.before(f)
			f.wantPlace(f.enqueueWith(junkHeader, mailbox), c.folder, true)
			if got := f.subscriptions(); !slices.Contains(got, c.folder) {
				t.Errorf("subscriptions %v, want %s", got, c.folder)
			}
		})
	}
}

func (f *fixture) rewriteFolder(id folders.FolderID, folder folders.Folder) {
	key := append([]byte("Cf/"+login+"\x00"), 0, 0, byte(id>>8), byte(id))
	f.check(f.run(func(tx *spool.Txn) error { return tx.Tx.Set(key, kv.Encode(folder)) }))
}

func TestSpamThatPrecedesTheFoldersIsFiled(t *testing.T) {
	f := newUnopened(t)
	id := f.enqueueWith(junkHeader, mailbox)
	f.open()
	f.wantPlace(id, "Junk", true)
}

func TestOnlyTheFiltersMarkInAMailboxSelectsJunk(t *testing.T) {
	f := newFixture(t)
	f.enqueueWith(junkHeader, queue)
	f.enqueueWith("X-Bsmtpd-Filter: verdict=tag; score=6.0;\r\n\t(a; junk=on;\r\n\t) key=1; sig=x\r\nX-Spam-Flag: YES\r\n"+junkHeader, mailbox)
	f.enqueueWith("Subject: a; junk=on;\r\n", mailbox)
	f.wantUIDs("Waiting", 1)
	f.move("Waiting", "INBOX", 1)
	f.wantUIDs("INBOX", 1, 2, 3)
	f.wantUIDs("Junk")
}

func TestPOP3RemovesSpamUntilTheCustomerFilesIt(t *testing.T) {
	f := newFixture(t)
	untouched, moved := f.enqueueWith(junkHeader, mailbox), f.enqueueWith(junkHeader, mailbox)
	f.addFlags("Junk", folders.Seen, 1)
	f.move("Junk", "INBOX", 2)
	f.wantPlace(moved, "INBOX", true)
	f.move("INBOX", "Junk", 1)
	f.wantPlace(moved, "Junk", false)
	mustApply(f, folders.Transfer{Selection: f.selection("Junk", 1), To: f.folder("Archive").ID}.Apply)
	f.wantPlace(f.entry("Archive", 1).ID, "Archive", false)

	f.release(f.acquire("node1").Session, folders.Copy{ID: untouched, To: alice}, folders.Copy{ID: moved, To: alice})
	f.wantUIDs("Junk", 3)
}

func TestSpamReturnsFromAHoldAndFromTheTrashToWhereItWas(t *testing.T) {
	for _, c := range []struct {
		moves  []string
		listed bool
	}{{[]string{"Junk"}, true}, {[]string{"Junk", "INBOX"}, true}, {[]string{"Junk", "INBOX", "Junk"}, false}} {
		f := newFixture(t)
		id, folder := f.enqueueWith(junkHeader, mailbox), c.moves[len(c.moves)-1]
		for i := 1; i < len(c.moves); i++ {
			f.move(c.moves[i-1], c.moves[i], 1)
		}
		f.act(spool.ActHold, mailbox, id)
		f.act(spool.ActRelease, mailbox, id)
		f.wantPlace(id, folder, c.listed)
		f.deleteKeeping(noLimit, folder, f.folder(folder).UIDNext-1)
		f.act(spool.ActRequeue, deletedMail, id)
		f.wantPlace(id, folder, c.listed)
	}
}

func TestImportKeepsSpamListedByPOP3(t *testing.T) {
	f := newFixture(t)
	id := f.enqueueWith(junkHeader, mailbox)
	junk := f.importFolder(folders.ImportFolder{Name: "Junk", UIDValidity: sourceValidity, UIDNext: 10}).Folder
	f.wantUIDs("Junk", 100_010)
	f.wantPlace(id, "Junk", true)

	for i, c := range []struct {
		version int
		uidl    string
		listed  bool
	}{{22, "000000000S002.0123456789ABCDEF", false}, {23, "", false}, {23, "000000010000002a", false}, {23, "000000000S003.0123456789ABCDEF", true}} {
		f.version = c.version
		cmd := folders.ImportMessage{Append: folders.Append{Login: login, Folder: junk, Size: messageSize}, Key: folders.ImportKey{Copy: uint32(i)},
			Source: 1, FolderName: "Junk", UIDL: c.uidl}
		uid := mustApply(f, func(tx *spool.Txn) (folders.UID, error) { return cmd.Apply(tx, []byte(messageData)) })
		if got := f.entry("Junk", uid).AutoFiled; got != c.listed {
			t.Errorf("%+v: listed by POP3: %v", c, got)
		}
		e := f.entry("Junk", uid)
		f.deleteKeeping(noLimit, "Junk", uid)
		f.act(spool.ActRequeue, deletedMail, e.ID)
		at, err := f.reader.Locations(spool.Item{Queue: mailbox, ID: e.ID})
		if err != nil || len(at) != 1 || at[0].Folder != junk || at[0].Entry.AutoFiled != c.listed {
			t.Errorf("%+v: restored from the trash to %+v, %v", c, at, err)
		}
	}
}

func TestHeldSpamIsFiledAgainIfItsFolderIsRemoved(t *testing.T) {
	f := newFixture(t)
	id := f.enqueueWith(junkHeader, mailbox)
	f.act(spool.ActHold, mailbox, id)
	f.check(f.manage(folders.Remove, "Junk", ""))
	f.act(spool.ActRelease, mailbox, id)
	f.wantPlace(id, "Junk", true)
}
