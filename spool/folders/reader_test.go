package folders_test

import (
	"fmt"
	"iter"
	"slices"
	"testing"

	"bsmtpd/spool/folders"
)

func uidsOf(entries iter.Seq[folders.Entry]) (uids []folders.UID) {
	for e := range entries {
		uids = append(uids, e.UID)
	}
	return uids
}

func TestEntryRanges(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(5)
	f.enqueue(queue, alice) // its entry in Waiting directly follows those of INBOX in the store
	f.delete("INBOX", 3)
	var err error
	wantSlice(t, "2:4", uidsOf(f.reader.Entries(login, folders.Inbox, folders.UIDRange{From: 2, To: 4}, &err)), 2, 4)
	wantSlice(t, "4:2", uidsOf(f.reader.Entries(login, folders.Inbox, folders.UIDRange{From: 4, To: 2}, &err)))
	wantSlice(t, "newest", uidsOf(f.reader.NewestFirst(login, folders.Inbox, 0, &err)), 5, 4, 2, 1)
	wantSlice(t, "newest below 4", uidsOf(f.reader.NewestFirst(login, folders.Inbox, 4, &err)), 2, 1)
	wantSlice(t, "newest in Waiting", uidsOf(f.reader.NewestFirst(login, folders.Waiting, 0, &err)), 1)
	f.check(err)
}

func TestFiledExcludesInboxAndWaiting(t *testing.T) {
	f := newFixture(t)
	f.enqueue(queue, alice)
	id := f.enqueue(mailbox, alice, bob)
	f.move("INBOX", "Drafts", 2)
	var err error
	wantSlice(t, "Filed", slices.Collect(f.reader.FiledCopies(login, &err)), folders.Copy{ID: id, To: bob})
	f.check(err)
}

func TestLoginPrefixDoesNotMatchOtherAccount(t *testing.T) {
	f := newFixture(t)
	if all, err := f.reader.Folders(login[:len(login)-1]); len(all) != 0 || err != nil {
		t.Errorf("Folders = %+v, %v; want none", all, err)
	}
}

func TestChangedSinceReturnsRanges(t *testing.T) {
	f := newFixture(t)
	f.fillInbox(20)
	start := f.folder("INBOX").ChangeSeq
	f.addFlags("INBOX", folders.Seen, 9)
	f.addFlags("INBOX", folders.Seen, 2, 3)
	f.delete("INBOX", 4)
	inbox := f.folder("INBOX")
	for changes, want := range map[uint64][]folders.UIDRange{
		start + 3: nil,
		start + 2: {{From: 4, To: 4}},
		start:     {{From: 2, To: 4}, {From: 9, To: 9}},
		1:         {{From: 1, To: 20}}, // older than the folder's change log
	} {
		wantSlice(t, fmt.Sprintf("Since(%d)", changes), inbox.ChangedSince(changes), want...)
	}
}
