package machine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// records returns the records with a key prefix, each formatted as "key=value".
func (c *customer) records(prefix string) (all []string) {
	var err error
	for k, v := range c.db.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		all = append(all, string(k)+"="+string(v))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return all
}

// corrupt overwrites all records with a key prefix with value, or deletes them if value is nil.
func (c *customer) corrupt(prefix string, value []byte) {
	c.t.Helper()
	tx := c.db.Begin()
	var err error
	for k := range c.db.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		if value == nil {
			_ = tx.Delete(k)
		} else {
			_ = tx.Set(k, value)
		}
	}
	if cerr := tx.Commit(); err != nil || cerr != nil {
		c.t.Fatal(err, cerr)
	}
}

func TestUIDsAdvanceOnEveryRestore(t *testing.T) {
	restored := func(after time.Duration) (*customer, folders.UID) {
		c := newIndexedCustomer(t)
		c.receive(testMailbox, 10, "x@a")
		old := c.folder(folders.Inbox)
		if foreign, err := c.IsFromOtherCluster("other"); !foreign || err != nil {
			t.Fatal("the rows are taken for those of this cluster", err)
		}
		c.at = c.at.Add(after)
		c.mustApply(folders.SetCluster{Cluster: "other"})
		updated := c.folder(folders.Inbox)
		c.mustApply(folders.SetCluster{Cluster: "other"}) // repeated when the next node starts
		c.receive(testMailbox, 10, "y@a")
		if _, ok, _ := c.Entry("a", folders.Inbox, updated.UIDNext); !ok || updated.UIDValidity != old.UIDValidity || updated.UIDNext < 1_000_000 {
			t.Errorf("%+v follows %+v", updated, old)
		}
		return c, updated.UIDNext
	}
	c, first := restored(time.Hour)
	if _, second := restored(2 * time.Hour); second < first+3600 {
		t.Errorf("numbers go on at %d, and an hour later at %d", first, second)
	}
	c.mustApply(manageCmd(folders.Create, "New", ""))
	if f := c.folder(8); f.UIDNext != 1 {
		t.Errorf("a new folder begins at %d", f.UIDNext)
	}
	if c.indexFolders("third"); c.folder(8).UIDNext < 1_000_000 {
		t.Error("UIDs did not advance when the folders were opened first")
	}
}

func TestDamagedFolderRecordsNeitherBlockNorHideMail(t *testing.T) {
	for _, prefix := range []string{"Cb/", "Cf/", "Ce/", "Cp/", "Cs/", "Cl/", "C/"} {
		t.Run(prefix, func(t *testing.T) {
			c := newIndexedCustomer(t)
			c.receive(testMailbox, 10, "filed@a")
			c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 1), To: archive, Move: true})
			id := c.receive(testQueue, 10, "x@a", "y@a")
			c.mustApply(folders.StoreFlags{Selection: selection(folders.Waiting, 1), Op: folders.FlagsSet, FlagSet: folders.FlagSet{Flags: folders.Seen}})
			c.acquireLease()
			c.corrupt(prefix, []byte{0xff})
			reported := 0
			if _, err := c.Verify(func(string) { reported++ }); reported == 0 || err != nil {
				t.Errorf("Verify failed or reported no problem: %v", err)
			}
			c.at = c.at.Add(folders.LeaseTTL)
			c.receive(testMailbox, 10, "new@a")
			c.finish(c.claim(), id, "x@a")
			if m, _, _ := (spool.Reader{R: c.db}).Message(testQueue, id); len(m.To) != 1 {
				t.Errorf("after the push it waits for %+v", m.To)
			}
			if prefix == "Ce/" || prefix == "Cp/" { // records of untouched messages are repaired only by reindexing
				c.stopTracking()
			}
			c.indexFolders("first")
			c.acquireLease()
			if got := c.allRecipients(); !slices.Equal(got, []mail.Address{"filed@a", "new@a", "y@a"}) {
				t.Errorf("the customer's folders show %q", got)
			}
		})
	}
}

// allRecipients returns the sorted recipients of the entries in all folders.
func (c *customer) allRecipients() (to []mail.Address) {
	all, err := c.Folders("a")
	for _, f := range all {
		for e := range c.NewestFirst("a", f.ID, 0, &err) {
			to = append(to, e.To)
		}
	}
	if err != nil {
		c.t.Fatal(err)
	}
	slices.Sort(to)
	return to
}

func TestVerifyReportsOrphanedEntriesAndUnindexedMail(t *testing.T) {
	for prefix, want := range map[string]string{"m/": "is orphaned", "Ce/": "is in no folder", "Cp/": "is in no folder"} {
		f := newFixture(t)
		c := &customer{fixture: f, R: f.db}
		c.indexFolders("first")
		c.receive(testMailbox, 10, "x@a")
		c.corrupt(prefix, nil)
		reported := ""
		if _, err := c.Verify(func(text string) { reported += text + "\n" }); err != nil || !strings.Contains(reported, want) {
			t.Errorf("without rows below %s: %q, %v", prefix, reported, err)
		}
	}
}
