package folders_test

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (f *fixture) append(folder folders.FolderID, date mail.Time, flags folders.FlagSet) (folders.UID, error) {
	f.t.Helper()
	c := folders.Append{Login: login, Folder: folder, Size: messageSize, Date: date, FlagSet: flags}
	return apply(f, func(tx *spool.Txn) (folders.UID, error) { return c.Apply(tx, []byte(messageData)) })
}

func TestUIDsAreNeverReused(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(3)
	f.delete("INBOX", 3)
	f.fillInbox(1)
	f.wantUIDs("INBOX", 1, 2, 4)

	f.move("INBOX", "Archive", 1)
	f.move("Archive", "INBOX", 1)
	f.wantUIDs("INBOX", 2, 4, 5)

	f.delete("INBOX", 2, 4, 5)
	f.open()
	f.fillInbox(1)
	f.wantUIDs("INBOX", 6)
}

func TestDeleteRemovesMessageWithItsLastRecipient(t *testing.T) {
	f := newFixture(t)
	f.enqueue(mailbox, alice, bob)
	wantSlice(t, "deleted UIDs", f.delete("INBOX", 1, 1, 99).UIDs, 1)
	f.wantUIDs("INBOX", 2)
	f.wantStored(1)
	f.delete("INBOX", 2)
	f.wantStored(0)
}

func TestExpungeDeletesOnlyFlaggedMessages(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(3)
	f.addFlags("INBOX", folders.Deleted, 2)
	res := mustApply(f, folders.Delete{Selection: f.selection("INBOX", 1, 2, 3), OnlyFlagged: true}.Apply)
	wantSlice(t, "expunged UIDs", res.UIDs, 2)
	f.wantUIDs("INBOX", 1, 3)
}

func TestMoveKeepsFlagsAndNeedsNoQuota(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(3)
	f.addFlags("INBOX", folders.Seen, 3)
	f.quota = 3 * messageSize
	before := f.entry("INBOX", 3)
	f.advance(time.Hour)

	res := f.move("INBOX", "Archive", 2, 99, 3)

	wantSlice(t, "source UIDs", res.UIDs, 2, 3)
	wantSlice(t, "target UIDs", res.DestUIDs, 1, 2)
	f.wantUIDs("INBOX", 1)
	if got := f.entry("Archive", 2); got.ID != before.ID || got.Date != before.Date || got.FlagSet.Flags != folders.Seen {
		t.Errorf("moved entry = %+v, was %+v", got, before)
	}
	f.wantStored(3)
}

func TestCopyIsIndependentOfOriginal(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	f.addFlags("INBOX", folders.Flagged, 1)
	res := mustApply(f, folders.Transfer{Selection: f.selection("INBOX", 1), To: f.folder("Archive").ID}.Apply)
	wantSlice(t, "target UIDs", res.DestUIDs, 1)
	f.wantStored(2)

	f.addFlags("INBOX", folders.Seen, 1)
	f.delete("INBOX", 1)
	if got := f.entry("Archive", 1).FlagSet.Flags; got != folders.Flagged {
		t.Errorf("flags of the copy = %b, want only Flagged", got)
	}
	f.wantStored(1)
}

func TestCopyAndAppendEnforceQuota(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(2)
	f.quota = 3 * messageSize
	_, err := apply(f, folders.Transfer{Selection: f.selection("INBOX", 1, 2), To: f.folder("Archive").ID}.Apply)
	wantKind(t, "copy two messages with quota for one", err, mail.OverQuota)

	_, err = f.append(folders.Inbox, 0, folders.FlagSet{})
	f.check(err)
	_, err = f.append(folders.Inbox, 0, folders.FlagSet{})
	wantKind(t, "append to a full account", err, mail.OverQuota)
}

func TestAppend(t *testing.T) {
	f := newFixture(t)
	drafts, date := f.folder("Drafts").ID, f.now.Add(-48*time.Hour)
	uid, err := f.append(drafts, date, folders.FlagSet{Flags: folders.Draft, Keywords: []string{"Todo", "TODO"}})
	f.check(err)
	got := f.entry("Drafts", uid)
	if got.Date != date || got.FlagSet.Flags != folders.Draft || !folders.IsPlaceholder(got.To) {
		t.Errorf("appended entry = %+v, want date %d, flag Draft and a placeholder recipient", got, date)
	}
	wantSlice(t, "keywords", got.FlagSet.Keywords, "Todo")
	f.wantUIDs("INBOX")

	uid, err = f.append(drafts, 0, folders.FlagSet{})
	f.check(err)
	if got := f.entry("Drafts", uid).Date; got != f.now {
		t.Errorf("default date = %d, want the current time %d", got, f.now)
	}
	_, err = f.append(drafts, 0, folders.FlagSet{Keywords: []string{"two words"}})
	wantKind(t, "invalid keyword", err, mail.Invalid)
}

func TestInvalidTargetFolder(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(1)
	for target, want := range map[folders.FolderID]mail.Kind{folders.Waiting: mail.Denied, 999: mail.NotFound} {
		_, err := apply(f, folders.Transfer{Selection: f.selection("INBOX", 1), To: target}.Apply)
		wantKind(t, "copy", err, want)
		_, err = apply(f, folders.Transfer{Selection: f.selection("INBOX", 1), To: target, Move: true}.Apply)
		wantKind(t, "move", err, want)
		_, err = f.append(target, 0, folders.FlagSet{})
		wantKind(t, "append", err, want)
	}
}

func TestMoveFromWaitingStoresSharedMessageOnce(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(queue, alice, bob)
	f.move("Waiting", "Trash", 1, 2)
	f.wantUIDs("Waiting")
	f.wantUIDs("Trash", 1, 2)
	f.wantStored(1)
	if _, queued, err := (spool.Reader{R: f.store}).Message(queue, id); queued || err != nil {
		t.Errorf("the moved message is still queued for delivery (error %v)", err)
	}
}

func TestWaitingMessageCannotLeaveDuringPush(t *testing.T) {
	for name, remove := range map[string]func(*fixture) folders.EditResult{
		"delete": func(f *fixture) folders.EditResult { return f.delete("Waiting", 1) },
		"move":   func(f *fixture) folders.EditResult { return f.move("Waiting", "Trash", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.enqueue(queue, alice)
			claim := f.startPush()
			if res := remove(f); !res.Busy || len(res.UIDs) != 0 || !f.hasEffect(spool.EffectStop) {
				t.Errorf("during the push: %+v, effects %+v; want Busy and a stop request", res, f.effects)
			}
			f.wantUIDs("Waiting", 1)

			f.endPush(claim)
			wantSlice(t, "UIDs after the push", remove(f).UIDs, 1)
			f.wantUIDs("Waiting")
		})
	}
}

// IMAP clients expunge whenever they close a folder.
func TestEmptyExpungeDoesNotStopPush(t *testing.T) {
	f := newFixture(t)
	f.enqueue(queue, alice)
	f.startPush()
	if res := mustApply(f, folders.Delete{Selection: f.selection("Waiting", 1), OnlyFlagged: true}.Apply); res.Busy || f.hasEffect(spool.EffectStop) {
		t.Errorf("expunge = %+v, effects %+v; want no effect on the push", res, f.effects)
	}
}

func TestMessagesPerCommandLimit(t *testing.T) {
	f := newFixture(t)
	trash := f.folder("Trash").ID
	transfer := func(move bool) func(folders.Selection) error {
		return func(s folders.Selection) error {
			_, err := apply(f, folders.Transfer{Selection: s, To: trash, Move: move}.Apply)
			return err
		}
	}
	for _, tc := range []struct {
		name, folder string
		limit        int
		command      func(folders.Selection) error
	}{
		{"flag", "INBOX", folders.MaxEntries, func(s folders.Selection) error {
			return f.run(folders.StoreFlags{Selection: s, Op: folders.FlagsSet}.Apply)
		}},
		{"delete", "INBOX", folders.MaxEntries, func(s folders.Selection) error { _, err := apply(f, folders.Delete{Selection: s}.Apply); return err }},
		{"move", "INBOX", folders.MaxEntries, transfer(true)},
		{"move from Waiting", "Waiting", folders.MaxCopies, transfer(true)},
		{"copy", "INBOX", folders.MaxCopies, transfer(false)},
	} {
		uids := make([]folders.UID, tc.limit+1)
		if err := tc.command(f.selection(tc.folder, uids[:tc.limit]...)); err != nil {
			t.Errorf("%s at the limit: %v", tc.name, err)
		}
		wantKind(t, tc.name+" beyond the limit", tc.command(f.selection(tc.folder, uids...)), mail.Invalid)
	}
}
