package folders_test

import (
	"reflect"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// folderIndex connects the spool to the folders, as the state machine does.
type folderIndex struct {
	tx      *spool.Txn
	created mail.Time
}

func (x folderIndex) Placements(msg *spool.Message) ([]spool.Placement, error) {
	return folders.Placements(x.tx, msg)
}

func (x folderIndex) RestorePlacements(it spool.Item, saved []spool.Placement, deleted bool) error {
	return folders.RestorePlacements(x.tx, it, x.created, saved, deleted)
}

const (
	noLimit     = 1 << 30
	deletedUnit = 4 << 10 // what a small message counts toward the limit
)

var deletedMail = spool.DeletedQueue(login)

// appendOld stores a message with a date and flags of its own, and returns its entry.
func (f *fixture) appendOld(folder string) folders.Entry {
	f.t.Helper()
	c := folders.Append{Login: login, Folder: f.folder(folder).ID, Size: messageSize, Date: f.now.Add(-1000 * time.Hour),
		FlagSet: folders.FlagSet{Flags: folders.Seen | folders.Flagged, Keywords: []string{"work"}}}
	return f.entry(folder, mustApply(f, func(tx *spool.Txn) (folders.UID, error) { return c.Apply(tx, []byte(messageData)) }))
}

func (f *fixture) moveToTrash(action spool.Action, q spool.QueueName, id mail.ID) {
	f.t.Helper()
	c := spool.ActWithTrash{Action: action, Items: []spool.Item{{Queue: q, ID: id}}, By: "operator"}
	mustApply(f, func(tx *spool.Txn) (spool.ActResult, error) { return c.Apply(tx) })
}

func (f *fixture) deleteKeeping(limit int64, folder string, uids ...folders.UID) {
	f.t.Helper()
	mustApply(f, folders.Delete{Selection: f.selection(folder, uids...), KeepLimit: limit}.Apply)
}

// wantOnly checks that a folder holds one entry, which equals want except for its UID.
func (f *fixture) wantOnly(folder string, want folders.Entry) {
	f.t.Helper()
	want.UID = f.folder(folder).UIDNext - 1
	f.wantUIDs(folder, want.UID)
	if got := f.entry(folder, want.UID); !reflect.DeepEqual(got, want) {
		f.t.Errorf("entry in %s = %+v, want %+v", folder, got, want)
	}
}

func (f *fixture) wantDeleted(want ...mail.ID) {
	f.t.Helper()
	var got []mail.ID
	var err error
	for r := range (spool.Reader{R: f.store}).Deleted(spool.Item{}, &err) {
		got = append(got, r.Message.ID)
	}
	f.check(err)
	wantSlice(f.t, "restorable deleted mail", got, want...)
}

func TestRequeueRestoresFolderFlagsAndDate(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*fixture)
		folder    string
	}{
		"unchanged":      {func(*fixture) {}, "Projects"},
		"folder renamed": {func(f *fixture) { f.check(f.manage(folders.Rename, "Projects", "Old")); f.create("Projects") }, "Old"},
		"folder deleted": {func(f *fixture) { f.check(f.manage(folders.Remove, "Projects", "")) }, "Projects"},
		"folder replaced": {func(f *fixture) {
			f.check(f.manage(folders.Remove, "Projects", ""))
			f.create("Other", "Projects")
		}, "Projects"},
		"account added again": {func(f *fixture) {
			f.check(f.run(func(tx *spool.Txn) error { return folders.DeleteAccount(tx.Tx, login) }))
			f.advance(time.Hour)
			f.created = f.now
		}, "Projects"},
	} {
		for _, action := range []spool.Action{spool.ActRemove, spool.ActBounce} {
			t.Run(name+"/"+action.String(), func(t *testing.T) {
				f := newFixture(t)
				f.create("Projects")
				e := f.appendOld("Projects")
				f.moveToTrash(action, mailbox, e.ID)
				c.meanwhile(f)
				f.act(spool.ActRequeue, mailbox, e.ID)
				f.open()
				f.wantOnly(c.folder, e)
				f.wantUIDs("INBOX")
			})
		}
	}
}

func TestBouncedUploadIsNotKeptUnderProtocol23(t *testing.T) {
	f := newFixture(t)
	f.version = spool.TrashStoredVersion - 1
	e := f.appendOld("Archive")
	f.moveToTrash(spool.ActBounce, mailbox, e.ID)
	if kept, err := (spool.Reader{R: f.store}).TrashByID(e.ID); err != nil || len(kept) > 0 {
		t.Errorf("the trash has %v: %v", kept, err)
	}
}

func TestRequeueRestoresTheHold(t *testing.T) {
	f := newFixture(t)
	e := f.appendOld("Archive")
	f.act(spool.ActHold, mailbox, e.ID)
	f.moveToTrash(spool.ActRemove, mailbox, e.ID)
	f.act(spool.ActRequeue, mailbox, e.ID)
	f.wantUIDs("Archive")
	f.act(spool.ActRelease, mailbox, e.ID)
	f.wantOnly("Archive", e)
}

func TestProtocol13RequeuesIntoInboxWithoutHold(t *testing.T) {
	f := newFixture(t)
	e := f.appendOld("Archive")
	f.act(spool.ActHold, mailbox, e.ID)
	items := []spool.Item{{Queue: mailbox, ID: e.ID}}
	mustApply(f, func(tx *spool.Txn) (spool.ActResult, error) {
		tx.Protocol = 13
		return spool.ActWithTrash{Action: spool.ActRemove, Items: items}.Apply(tx)
	})
	if all, err := (spool.Reader{R: f.store}).TrashByID(e.ID); err != nil || all[0].Placements != nil {
		t.Errorf("trash record = %+v, %v; an older build cannot read placements", all, err)
	}
	mustApply(f, func(tx *spool.Txn) (spool.ActResult, error) {
		tx.Protocol = 13
		return spool.Act{Action: spool.ActRequeue, Items: items}.Apply(tx)
	})
	f.wantUIDs("INBOX", 1)
}

func TestDeletedMailIsRestoredWithoutTheDeletedFlag(t *testing.T) {
	f := newFixture(t)
	e := f.appendOld("Archive")
	f.addFlags("Archive", folders.Deleted, e.UID)
	f.deleteKeeping(noLimit, "Archive", e.UID)
	f.wantStored(0)
	f.act(spool.ActRequeue, deletedMail, e.ID)
	f.wantOnly("Archive", e)
	f.wantStored(1)
	f.wantDeleted()
}

func TestCollectedMailIsRestoredIntoTheMailbox(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(queue, alice, bob)
	for _, to := range []mail.Address{alice, bob} {
		mustApply(f, folders.ReleaseLease{Login: login, Collected: []folders.Copy{{ID: id, To: to, Queued: true}}, KeepLimit: deletedUnit}.Apply)
	}
	f.act(spool.ActRequeue, deletedMail, id)
	f.wantUIDs("INBOX", 1, 2)
	f.wantUIDs("Waiting")
	msg, _, err := spool.Reader{R: f.store}.Message(mailbox, id)
	if f.check(err); msg.To[0].Notify.OnFailure() {
		t.Error("a restored message could bounce")
	}
}

func TestOldestDeletedMailIsEvicted(t *testing.T) {
	f := newFixture(t)
	var ids []mail.ID
	for range 5 {
		ids = append(ids, f.enqueue(mailbox, alice))
	}
	for _, uid := range []folders.UID{3, 1, 2} {
		f.advance(time.Minute)
		f.deleteKeeping(2*deletedUnit, "INBOX", uid)
	}
	f.wantDeleted(ids[0], ids[1])
	f.deleteKeeping(deletedUnit-1, "INBOX", 4) // too large to keep, so it evicts nothing
	f.deleteKeeping(0, "INBOX", 5)
	f.wantDeleted(ids[0], ids[1])
}

func TestDestroyedDeletedMailLeavesNoRecords(t *testing.T) {
	for name, destroy := range map[string]func(*spool.Txn, mail.ID) error{
		"purge": func(tx *spool.Txn, id mail.ID) error {
			_, err := spool.Act{Action: spool.ActPurge, Items: []spool.Item{{Queue: deletedMail, ID: id}}}.Apply(tx)
			return err
		},
		"expiry": func(tx *spool.Txn, _ mail.ID) error {
			tx.Now = tx.Now.Add(tx.Settings.TrashRetention)
			_, err := spool.Expire{Limit: 10}.Apply(tx)
			return err
		},
		"account removal": func(tx *spool.Txn, _ mail.ID) error { return tx.PurgeDeleted(login) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			id := f.enqueue(mailbox, alice)
			f.deleteKeeping(noLimit, "INBOX", 1)
			f.wantDeleted(id)
			f.check(f.run(func(tx *spool.Txn) error { return destroy(tx, id) }))
			var err error
			for _, prefix := range []string{"t", "b/", "B/"} {
				for k := range f.store.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
					t.Errorf("record %q is left", k)
				}
			}
			f.check(err)
		})
	}
}
