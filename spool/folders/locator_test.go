package folders_test

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// wantInJunk checks whether a message counts as being in Junk, both in the mailbox and after its removal.
func (f *fixture) wantInJunk(id mail.ID, want bool) {
	f.t.Helper()
	locator, err := f.reader.Locator(login)
	f.check(err)
	msg, _, err := spool.Reader{R: f.store}.Message(mailbox, id)
	f.check(err)
	stored, err := locator.Find(&msg)
	f.check(err)
	mustApply(f, spool.ActWithTrash{Action: spool.ActRemove, Items: []spool.Item{{Queue: mailbox, ID: id}}, By: "op"}.Apply)
	trash, err := spool.Reader{R: f.store}.TrashByID(id)
	f.check(err)
	removed := locator.FindRemoved(&trash[0])
	if locator.IsCalled(&stored, "junk") != want || locator.IsCalled(&removed, "junk") != want {
		f.t.Errorf("stored in %q and removed from %q; want Junk: %t", stored.Name, removed.Name, want)
	}
}

func TestLocatorFollowsMovesAndRenames(t *testing.T) {
	f := newUnopened(t)
	f.wantInJunk(f.enqueueWith(junkHeader, mailbox), true)
	f.wantInJunk(f.enqueue(mailbox, alice), false)

	f = newFixture(t)
	f.check(f.manage(folders.Rename, "Junk", "Spam"))
	reported := f.enqueue(mailbox, alice)
	shared := f.enqueue(mailbox, alice, bob)
	rescued := f.enqueueWith(junkHeader, mailbox)
	f.move("Spam", "INBOX", 1)
	f.move("INBOX", "Spam", 1, 2, 3)
	f.move("Spam", "INBOX", 4)
	f.wantInJunk(reported, true)
	f.wantInJunk(shared, false)
	f.wantInJunk(rescued, false)
}

func TestTrashSelectsWhatTheQuotaWarningCounts(t *testing.T) {
	for name, want := range map[string]bool{"Deleted Items": true, "Trash/Old": true, "Trashy": false, "": false} {
		if got := new(folders.Locator).IsCalled(&folders.Folder{Name: name}, "trash"); got != want {
			t.Errorf("folder %q is selected: %t", name, got)
		}
	}
}
