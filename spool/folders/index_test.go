package folders_test

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func TestUnopenedAccountHasNoFolders(t *testing.T) {
	f := newUnopened(t)
	f.fillInbox(1)
	if f.isOpen() || len(f.names()) != 0 || f.hasEffect(spool.EffectDamaged) {
		t.Errorf("Sorted = %v, folders %q, effects %+v; want no folder state", f.isOpen(), f.names(), f.effects)
	}
	wantKind(t, "create", f.manage(folders.Create, "Work", ""), mail.Conflict)
}

func TestExistingMailIsIndexedInBatches(t *testing.T) {
	f := newUnopened(t)
	f.fillInbox(3)
	f.enqueue(queue, alice)
	for _, size := range []int{0, folders.MaxIndexBatch + 1} {
		_, err := f.indexBatch(size)
		wantKind(t, "invalid batch size", err, mail.Invalid)
	}
	if done, err := f.indexBatch(2); done || err != nil || f.isOpen() {
		t.Fatalf("first batch = %v, %v; want unfinished", done, err)
	}
	f.wantUIDs("INBOX", 1, 2)
	wantKind(t, "create while indexing", f.manage(folders.Create, "Work", ""), mail.Conflict)

	f.fillInbox(1) // must be indexed exactly once
	f.open()
	f.wantUIDs("INBOX", 1, 2, 3, 4)
	f.wantUIDs("Waiting", 1)
	f.wantConsistent()
}

func TestWaitingFollowsDelivery(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(queue, alice, bob)
	if !f.hasEffect(spool.EffectFolders) {
		t.Error("new mail did not notify the account's sessions")
	}
	f.wantUIDs("Waiting", 1, 2)
	f.wantUIDs("INBOX")

	settle := spool.Settle{Queue: queue, Session: f.startPush().Session,
		Results: []spool.Result{{ID: id, To: []spool.RecipientResult{{Address: alice, Status: spool.Sent}}}}}
	mustApply(f, func(tx *spool.Txn) (spool.SettleResult, error) { return settle.Apply(tx) })
	f.wantUIDs("Waiting", 2)
	if got := f.entry("Waiting", 2); got.ID != id || got.To != bob {
		t.Errorf("remaining entry = %+v, want message %d for %s", got, id, bob)
	}
}

func TestReleasedMessageReturnsToItsFolder(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(mailbox, alice)
	f.move("INBOX", "Archive", 1)
	f.addFlags("Archive", folders.Seen, 1)

	f.act(spool.ActHold, mailbox, id)
	f.wantUIDs("Archive")

	f.act(spool.ActRelease, mailbox, id)
	f.wantUIDs("Archive", 2)
	if got := f.entry("Archive", 2).FlagSet.Flags; got != folders.Seen {
		t.Errorf("flags after release = %b, want Seen", got)
	}
}

func TestReleasedMessageOfRemovedFolderGoesToInbox(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(mailbox, alice)
	f.move("INBOX", "Archive", 1)
	f.act(spool.ActHold, mailbox, id)
	f.check(f.manage(folders.Remove, "Archive", ""))
	f.act(spool.ActRelease, mailbox, id)
	f.wantUIDs("INBOX", 2)
}

// stopTracking leaves the folders as in data that protocol version 1 has written: without an index and a lease.
func (f *fixture) stopTracking() {
	f.t.Helper()
	f.check(f.run(func(tx *spool.Txn) error {
		return kv.DeleteKeys(tx.Tx, [][]byte{accountKey("Cs/"), accountKey("Cl/")})
	}))
}

func TestUntrackedFoldersCatchUp(t *testing.T) {
	f := newFixture(t)
	removed := f.enqueue(mailbox, alice)
	f.fillInbox(1)
	f.move("INBOX", "Archive", 2)
	f.acquire("node1")

	f.stopTracking()
	if f.isOpen() {
		t.Error("the folders count as indexed")
	}
	f.act(spool.ActRemove, mailbox, removed)
	f.fillInbox(1)
	f.wantUIDs("INBOX", 1)

	f.open()
	f.wantUIDs("INBOX", 3)
	f.wantUIDs("Archive", 1)
}

func TestDeleteAccountDeletesFoldersAndLease(t *testing.T) {
	f := newFixture(t)
	f.acquire("node1")
	f.check(f.run(func(tx *spool.Txn) error { return folders.DeleteAccount(tx.Tx, login) }))
	if f.isOpen() || len(f.names()) != 0 || f.lease() != (folders.Lease{}) {
		t.Errorf("after Forget: Sorted = %v, folders %q, lease %+v", f.isOpen(), f.names(), f.lease())
	}
}

func TestRecreatedAccountDoesNotInheritFolders(t *testing.T) {
	f := newFixture(t)
	f.create("Private")
	f.advance(time.Hour)
	f.created = f.now
	if f.isOpen() {
		t.Error("Sorted = true for the folders of the previous account")
	}
	f.open()
	wantSlice(t, "folders", f.names(), defaultNames...)
}
