package machine

import (
	"fmt"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/tier"
)

// manyRecipients returns the maximum number of recipients that an external sender can address in a catch-all
// domain.
func manyRecipients() (all []mail.Address) {
	for i := range spool.MaxRecipients {
		all = append(all, mail.Address(fmt.Sprintf("user%04d@a.example", i)))
	}
	return all
}

func TestIndexLimitCountsRecipients(t *testing.T) {
	c := newCustomer(t)
	for range 3 {
		c.receive(testMailbox, 1, manyRecipients()[:100]...)
	}
	if c.mustApply(folders.Index{Login: "a", Cluster: "first", Limit: 10}).(bool) || c.folder(folders.Inbox).Messages != 100 {
		t.Errorf("one command has made %d entries", c.folder(folders.Inbox).Messages)
	}
	if c.indexFolders("first"); c.folder(folders.Inbox).Messages != 300 {
		t.Errorf("there are %d entries", c.folder(folders.Inbox).Messages)
	}
}

func TestManyCopiesAreRemovedInOneUpdate(t *testing.T) {
	c := newIndexedCustomer(t)
	id := c.receive(testMailbox, 1, manyRecipients()...)
	var fetched []folders.Copy
	var uids []folders.UID
	for i, a := range manyRecipients()[folders.MaxEntries:] {
		fetched, uids = append(fetched, folders.Copy{ID: id, To: a}), append(uids, folders.UID(i+1))
	}
	if taken := c.mustApply(folders.ReleaseLease{Login: "a", Collected: fetched}).(int); taken != len(fetched) || c.folder(folders.Inbox).ChangeSeq != 2 {
		t.Errorf("%d were taken; the folder has had %d changes", taken, c.folder(folders.Inbox).ChangeSeq)
	}
	if done := c.mustApply(folders.Delete{Selection: folders.Selection{Login: "a", Folder: folders.Inbox, UIDs: uids}}).(folders.EditResult); len(done.UIDs) != len(uids) {
		t.Errorf("%d were deleted", len(done.UIDs))
	}
	c.wantEntries(folders.Inbox, "")
}

func TestManyCopiesOfAMessageAreMovedAtOnce(t *testing.T) {
	tier.NoRace(t)
	c := newIndexedCustomer(t)
	c.receive(testMailbox, 1, manyRecipients()...)
	var uids []folders.UID
	for i := range folders.MaxEntries {
		uids = append(uids, folders.UID(2*i+1))
	}
	done := c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, uids...), To: archive, Move: true}).(folders.EditResult)
	if n := int64(len(uids)); len(done.DestUIDs) != len(uids) || c.folder(archive).Messages != n || c.folder(folders.Inbox).Messages != spool.MaxRecipients-n {
		t.Errorf("%d were moved; the folders are %+v and %+v", len(done.DestUIDs), c.folder(folders.Inbox), c.folder(archive))
	}
}
