package machine

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// customer is a fixture for the folders of account a, whose quota is 1000 bytes.
type customer struct {
	*fixture
	folders.Reader
	effects []spool.Effect // effects of the last command
}

const (
	testMailbox spool.QueueName = "mailbox/a"
	testQueue   spool.QueueName = "account/a"

	drafts, sent, archive folders.FolderID = 3, 4, 5
)

// newCustomer returns a customer whose folders have not been indexed yet. The spool and folder records are verified
// when the test ends.
func newCustomer(t *testing.T) *customer {
	f := newFixture(t)
	c := &customer{fixture: f, R: f.db}
	t.Cleanup(func() {
		if _, err := (spool.Reader{R: c.db}).Verify(func(f spool.Inconsistency) { t.Error(f.Text) }, nil); err != nil {
			t.Error(err)
		}
		if _, err := c.Verify(func(text string) { t.Error(text) }); err != nil {
			t.Error(err)
		}
	})
	return c
}

func newIndexedCustomer(t *testing.T) *customer {
	c := newCustomer(t)
	c.indexFolders("first")
	return c
}

// indexFolders indexes the customer's mail under the given cluster ID, one message per command.
func (c *customer) indexFolders(cluster string) {
	c.t.Helper()
	for !c.mustApply(folders.Index{Login: "a", Cluster: cluster, Limit: 1}).(bool) {
	}
}

// tryApply advances the clock by one second and applies a command that may fail.
func (c *customer) tryApply(payload any, data string) Reply {
	command := cmd(payload)
	command.data = []byte(data)
	c.at = c.at.Add(time.Second)
	replies, effects := c.apply(c.next, entryOf(c.at, command))
	c.next, c.effects = c.next+1, effects
	return replies[0][0]
}

func (c *customer) mustApply(payload any) any {
	c.t.Helper()
	r := c.tryApply(payload, "")
	if r.Err != nil {
		c.t.Fatal(r.Err)
	}
	return r.Value
}

// wantError checks that a command fails with an error of the given kind.
func (c *customer) wantError(kind mail.Kind, payload any) {
	c.t.Helper()
	if err := c.tryApply(payload, "").Err; err == nil || mail.KindOf(err) != kind {
		c.t.Errorf("%+v was answered with %v", payload, err)
	}
}

// receive queues a message of size bytes for the recipients and returns its ID.
func (c *customer) receive(q spool.QueueName, size int, to ...mail.Address) mail.ID {
	c.t.Helper()
	target := spool.Target{Queue: q}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: a})
	}
	e := spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(size), Targets: []spool.Target{target}}
	r := c.tryApply(EnqueueFiltered{Message: spool.EnqueueFiltered{Enqueue: e}}, strings.Repeat("x", size))
	if r.Err != nil || r.Value.(spool.EnqueueResult).ID == 0 {
		c.t.Fatalf("mail was not taken: %+v", r)
	}
	return r.Value.(spool.EnqueueResult).ID
}

func (c *customer) hasEffect(kind spool.EffectKind) bool {
	return slices.ContainsFunc(c.effects, func(e spool.Effect) bool { return e.Kind == kind })
}

func (c *customer) folder(id folders.FolderID) folders.Folder {
	c.t.Helper()
	f, err := c.Folder("a", id)
	if err != nil {
		c.t.Fatal(err)
	}
	return f
}

// wantEntries checks the UID, recipient and flags (if any) of each entry in a folder.
func (c *customer) wantEntries(folder folders.FolderID, want string) {
	c.t.Helper()
	var all []string
	var err error
	for e := range c.Entries("a", folder, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
		text := fmt.Sprintf("%d:%s", e.UID, e.To)
		if e.FlagSet.Flags != 0 || len(e.FlagSet.Keywords) > 0 {
			text += fmt.Sprint(e.FlagSet)
		}
		all = append(all, text)
	}
	if got := strings.Join(all, " "); got != want || err != nil {
		c.t.Errorf("folder %d shows %q, %v; want %q", folder, got, err, want)
	}
}

// wantFolders checks the names of the folders that the customer has created, and which of them are subscribed.
func (c *customer) wantFolders(want, subscribed string) {
	c.t.Helper()
	all, err := c.Folders("a")
	b, berr := c.Mailbox("a")
	if err != nil || berr != nil {
		c.t.Fatal(err, berr)
	}
	var names []string
	for _, f := range all {
		if f.ID <= folders.Waiting || f.SpecialUse != "" {
			b.Subscribed = slices.DeleteFunc(b.Subscribed, func(name string) bool { return name == f.Name })
		} else {
			names = append(names, f.Name)
		}
	}
	if strings.Join(names, " ") != want || strings.Join(b.Subscribed, " ") != subscribed {
		c.t.Errorf("folders %q, subscriptions %q; want %q and %q", names, b.Subscribed, want, subscribed)
	}
}

func (c *customer) wantUsage(bytes int64) {
	c.t.Helper()
	if u, err := quota.Get(c.db, "a"); err != nil || u.Bytes != bytes {
		c.t.Errorf("usage = %+v, %v; want %d bytes", u, err, bytes)
	}
}

func selection(folder folders.FolderID, uids ...folders.UID) folders.Selection {
	return folders.Selection{Login: "a", Folder: folder, UIDs: uids}
}

func manageCmd(op folders.FolderOp, name, to string) folders.Manage {
	return folders.Manage{Login: "a", Op: op, Name: name, NewName: to}
}

func actCmd(action spool.Action, q spool.QueueName, id mail.ID) spool.Act {
	return spool.Act{Action: action, Items: []spool.Item{{Queue: q, ID: id}}, By: "op"}
}

func (c *customer) claim() spool.ClaimResult {
	return c.mustApply(spool.Claim{Queue: testQueue, Node: "n", Cause: spool.CauseNew, TTL: 10 * time.Minute}).(spool.ClaimResult)
}

// finish ends a push that has delivered message id to the given recipients.
func (c *customer) finish(push spool.ClaimResult, id mail.ID, to ...mail.Address) {
	r := spool.Result{ID: id}
	for _, a := range to {
		r.To = append(r.To, spool.RecipientResult{Address: a, Status: spool.Sent})
	}
	c.mustApply(spool.Finish{Queue: testQueue, Session: push.Session, Outcome: spool.OutcomeDone, Results: []spool.Result{r}})
}

func TestFoldersShowWhatWasThereAndWhatComesAndGoes(t *testing.T) {
	c := newCustomer(t)
	c.receive(testMailbox, 10, "old@a")
	id := c.receive(testQueue, 10, "x@a", "y@a", "x@a")
	c.wantEntries(folders.Inbox, "")
	c.mustApply(folders.Index{Login: "a", Cluster: "first", Limit: 1})
	c.wantError(mail.Conflict, folders.Delete{Selection: selection(folders.Inbox, 1)})
	c.receive(testMailbox, 10, "meanwhile@a")
	c.indexFolders("first")
	c.wantEntries(folders.Inbox, "1:old@a 2:meanwhile@a")
	c.wantEntries(folders.Waiting, "1:x@a 2:y@a")
	before := c.folder(folders.Waiting).ChangeSeq
	if c.finish(c.claim(), id, "y@a"); !c.hasEffect(spool.EffectFolders) {
		t.Error("no EffectFolders after a message left the folder")
	}
	c.wantEntries(folders.Waiting, "1:x@a")
	if f := c.folder(folders.Waiting); !slices.Equal(f.ChangedSince(before), []folders.UIDRange{{From: 2, To: 2}}) {
		t.Errorf("changes are said to be in %v", f.ChangedSince(before))
	}
	c.wantError(mail.NotFound, folders.Index{Login: "nobody", Cluster: "first", Limit: 1})
}

func TestLaggingClientRescansWholeFolder(t *testing.T) {
	c := newIndexedCustomer(t)
	for range 20 {
		c.receive(testMailbox, 1, "x@a")
	}
	f := c.folder(folders.Inbox)
	for changes, want := range map[uint64][]folders.UIDRange{20: nil, 4: {{From: 5, To: 20}}, 3: {{From: 1, To: 20}}, 21: {{From: 1, To: 20}}} {
		if got := f.ChangedSince(changes); !slices.Equal(got, want) {
			t.Errorf("since change %d: %v, want %v", changes, got, want)
		}
	}
}

func TestAFolderNeedsANameThatIsFree(t *testing.T) {
	c := newIndexedCustomer(t)
	for _, name := range []string{"", "/", "/a", "a//b", "a\r\nb", "\xff", strings.Repeat("a/", folders.MaxDepth) + "a", strings.Repeat("a", folders.MaxNameBytes+1)} {
		c.wantError(mail.Invalid, manageCmd(folders.Create, name, ""))
	}
	c.mustApply(manageCmd(folders.Create, "inbox/Überweisungen/", ""))
	for _, name := range []string{"Inbox", "Waiting", "Trash/", "INBOX/Überweisungen"} {
		c.wantError(mail.Exists, manageCmd(folders.Create, name, ""))
	}
	c.wantError(mail.Invalid, folders.Manage{Login: "a", Op: folders.Create, Name: "All", SpecialUse: "All"})
	c.wantFolders("INBOX/Überweisungen", "")
}

func TestAFolderIsRenamedWithAllBelowIt(t *testing.T) {
	c := newIndexedCustomer(t)
	for _, name := range []string{"Work", "Work/Jansen", "Workshop", "Old/Jansen"} {
		c.mustApply(manageCmd(folders.Create, name, ""))
	}
	c.mustApply(manageCmd(folders.Subscribe, "Work/Jansen", ""))
	c.wantError(mail.Exists, manageCmd(folders.Rename, "Work", "Old"))
	c.wantError(mail.Invalid, manageCmd(folders.Rename, "Work", "Work/Done"))
	c.wantError(mail.NotFound, manageCmd(folders.Rename, "Wor", "Play"))
	c.wantError(mail.Denied, manageCmd(folders.Rename, "inbox", "Play"))
	c.wantFolders("Work Work/Jansen Workshop Old/Jansen", "Work/Jansen")
	c.mustApply(manageCmd(folders.Rename, "Work", "Job"))
	c.mustApply(manageCmd(folders.Rename, "Old", "Older")) // Old exists only as the parent of a subfolder
	c.wantFolders("Job Job/Jansen Workshop Older/Jansen", "Job/Jansen")
}

func TestOnlyAnEmptyFolderIsRemovedAndTheNextOfItsNameIsAnother(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testMailbox, 10, "x@a")
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 1), To: archive, Move: true})
	old := c.folder(archive)
	c.wantError(mail.Conflict, manageCmd(folders.Remove, "Archive", ""))
	c.wantError(mail.Denied, manageCmd(folders.Remove, "Waiting", ""))
	c.mustApply(folders.Delete{Selection: selection(archive, 1)})
	c.mustApply(manageCmd(folders.Remove, "Archive", ""))
	c.mustApply(manageCmd(folders.Create, "Archive", ""))
	c.wantError(mail.NotFound, folders.Transfer{Selection: selection(folders.Inbox, 1), To: archive})
	if recreated := c.folder(8); recreated.Name != old.Name || recreated.SpecialUse != folders.Archive || recreated.UIDValidity <= old.UIDValidity {
		t.Errorf("%+v follows %+v", recreated, old)
	}
	c.wantUsage(0)
}

func TestKeywordsCountOnceWhateverTheirCase(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testMailbox, 10, "x@a", "y@a")
	flag := func(op folders.FlagOp, flags folders.Flags, keywords ...string) folders.StoreFlags {
		return folders.StoreFlags{Selection: selection(folders.Inbox, 1, 9), Op: op, FlagSet: folders.FlagSet{Flags: flags, Keywords: keywords}}
	}
	c.mustApply(flag(folders.FlagsAdd, folders.Seen, "$Junk", "work", "$JUNK"))
	c.mustApply(flag(folders.FlagsAdd, folders.Flagged, "Work"))
	c.wantEntries(folders.Inbox, "1:x@a{5 [$Junk work]} 2:y@a")
	if c.mustApply(flag(folders.FlagsAdd, folders.Seen)); c.hasEffect(spool.EffectFolders) {
		t.Error("nothing is news")
	}
	c.mustApply(flag(folders.FlagsClear, folders.Flagged, "$junk"))
	c.wantEntries(folders.Inbox, "1:x@a{1 [work]} 2:y@a")
	many := make([]string, folders.MaxKeywords)
	for i := range many {
		many[i] = fmt.Sprint("k", i)
	}
	c.wantError(mail.Limit, flag(folders.FlagsAdd, 0, many...))
	c.wantError(mail.Invalid, flag(folders.FlagsAdd, 0, `\Recent`))
	c.wantError(mail.Invalid, flag(0, folders.Deleted))
	c.mustApply(flag(folders.FlagsSet, folders.Deleted))
	c.mustApply(folders.Delete{Selection: selection(folders.Inbox, 1, 2), OnlyFlagged: true})
	c.wantEntries(folders.Inbox, "2:y@a")
	if f := c.folder(folders.Inbox); !slices.Equal(f.Keywords, []string{"$Junk", "work"}) {
		t.Errorf("the folder's keywords are %q", f.Keywords)
	}
}

func TestCopiesUseQuotaAndAreAtomic(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testMailbox, 300, "x@a")
	c.receive(testMailbox, 300, "y@a")
	c.mustApply(folders.StoreFlags{Selection: selection(folders.Inbox, 2), Op: folders.FlagsSet, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	c.wantError(mail.OverQuota, folders.Transfer{Selection: selection(folders.Inbox, 1, 2), To: archive})
	c.wantError(mail.Denied, folders.Transfer{Selection: selection(folders.Inbox, 1), To: folders.Waiting})
	c.wantUsage(600)
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 2), To: archive})
	c.wantUsage(900)
	c.mustApply(folders.Delete{Selection: selection(folders.Inbox, 1, 2)}) // the copy keeps its body
	c.wantEntries(archive, "1:y@a{1 []}")
	c.wantUsage(300)
}

func TestMoveOutOfWaitingIgnoresQuota(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testQueue, 900, "x@a", "y@a")
	c.wantError(mail.OverQuota, folders.Transfer{Selection: selection(folders.Waiting, 1), To: archive})
	c.mustApply(folders.Transfer{Selection: selection(folders.Waiting, 1), To: archive, Move: true})
	c.wantEntries(folders.Waiting, "2:y@a")
	c.wantUsage(1800)
	c.mustApply(folders.Transfer{Selection: selection(folders.Waiting, 2), To: archive, Move: true})
	c.wantEntries(archive, "1:x@a 2:y@a")
	if c.wantUsage(900); c.claim().Denial != spool.Empty {
		t.Error("moved messages are still queued for delivery")
	}
}

func TestMovedMultiRecipientMessageIsChargedOnce(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testQueue, 100, "x@a", "y@a", "z@a")
	c.receive(testQueue, 10, "x@a", "y@a")
	c.mustApply(folders.Transfer{Selection: selection(folders.Waiting, 1, 2, 3, 4, 5), To: archive, Move: true})
	c.wantEntries(archive, "1:x@a 2:y@a 3:z@a 4:x@a 5:y@a")
	c.wantUsage(110)
	c.mustApply(folders.Delete{Selection: selection(archive, 1, 3, 4, 5)})
	c.wantEntries(archive, "2:y@a")
	c.wantUsage(100)
}

func TestMailLeavesWaitingOnlyBetweenPushes(t *testing.T) {
	c := newIndexedCustomer(t)
	id := c.receive(testQueue, 10, "x@a", "y@a")
	push := c.claim()
	expunge := folders.Delete{Selection: selection(folders.Waiting, 1, 2), OnlyFlagged: true}
	if c.mustApply(expunge).(folders.EditResult).Busy || c.hasEffect(spool.EffectStop) {
		t.Error("a push is ended for an expunge of nothing")
	}
	move := folders.Transfer{Selection: selection(folders.Waiting, 1, 2), To: archive, Move: true}
	for _, command := range []any{folders.Delete{Selection: move.Selection}, move} {
		if done := c.mustApply(command).(folders.EditResult); !done.Busy || len(done.UIDs) > 0 || !c.hasEffect(spool.EffectStop) {
			t.Errorf("%T while it is pushed: %+v, %+v", command, done, c.effects)
		}
	}
	if c.finish(push, id, "x@a"); c.claim().Denial != spool.Held {
		t.Error("the next push can start before the client retries")
	}
	if done := c.mustApply(move).(folders.EditResult); !slices.Equal(done.UIDs, []folders.UID{2}) || !slices.Equal(done.DestUIDs, []folders.UID{1}) {
		t.Errorf("after the push: %+v", done)
	}
	c.wantEntries(archive, "1:y@a")
}

func TestAppendKeepsDateAndFlags(t *testing.T) {
	c := newIndexedCustomer(t)
	msg := folders.Append{Login: "a", Folder: sent, Size: 5, Date: 77, FlagSet: folders.FlagSet{Flags: folders.Seen, Keywords: []string{"k", "K"}}}
	if r := c.tryApply(msg, "hello"); r.Value != folders.UID(1) {
		t.Fatalf("%+v", r)
	}
	if e, _, _ := c.Entry("a", sent, 1); e.Date != 77 || !folders.IsPlaceholder(e.To) {
		t.Errorf("the entry is %+v", e)
	}
	staged := c.tryApply(spool.Stage{}, "in parts").Value.(spool.StageResult)
	draft := folders.Append{Login: "a", Folder: drafts, Size: 8, Staged: staged.Body}
	c.mustApply(draft)
	c.wantError(mail.Invalid, draft) // the staged body now belongs to a message
	c.wantError(mail.Denied, folders.Append{Login: "a", Folder: folders.Waiting})
	if r := c.tryApply(folders.Append{Login: "a", Folder: sent, Size: 990}, strings.Repeat("x", 990)); mail.KindOf(r.Err) != mail.OverQuota {
		t.Errorf("append over quota: %+v", r)
	}
	c.wantEntries(sent, "1:a@stored.invalid{1 [k]}")
	c.wantEntries(folders.Inbox, "")
	c.wantUsage(13)
}

func TestHeldMailIsOutOfSightAndComesBackAsNew(t *testing.T) {
	c := newIndexedCustomer(t)
	id := c.receive(testQueue, 10, "x@a")
	c.mustApply(actCmd(spool.ActHold, testQueue, id))
	c.wantEntries(folders.Waiting, "")
	c.mustApply(folders.Delete{Selection: selection(folders.Waiting, 1)})
	if c.acquireLease().Lease.CoversQueue {
		t.Error("the lease covers a queue that offers no mail")
	}
	c.mustApply(actCmd(spool.ActRelease, testQueue, id))
	c.wantEntries(folders.Waiting, "2:x@a")
}

func TestFiledMailThatWasHeldComesBackToItsFolder(t *testing.T) {
	c := newIndexedCustomer(t)
	id := c.receive(testMailbox, 10, "x@a", "y@a")
	c.mustApply(folders.StoreFlags{Selection: selection(folders.Inbox, 1), Op: folders.FlagsSet, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 1), To: archive, Move: true})
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 2), To: drafts, Move: true})
	c.mustApply(actCmd(spool.ActHold, testMailbox, id))
	c.wantEntries(archive, "")
	c.mustApply(manageCmd(folders.Remove, "Drafts", ""))
	c.mustApply(actCmd(spool.ActRelease, testMailbox, id))
	c.wantEntries(archive, "2:x@a{1 []}")
	c.wantEntries(folders.Inbox, "3:y@a")
}

func TestHistoryRecordsFetchAndDeleteByCustomer(t *testing.T) {
	c := newIndexedCustomer(t)
	collected, deleted := c.receive(testQueue, 10, "x@a"), c.receive(testMailbox, 10, "y@a")
	c.mustApply(folders.ReleaseLease{Login: "a", Collected: []folders.Copy{{ID: collected, To: "x@a", Queued: true}}, By: "POP3 from 192.0.2.1"})
	c.mustApply(folders.Delete{Selection: selection(folders.Inbox, 1), By: "IMAP from 192.0.2.1"})
	page, err := history.Reader{R: c.db}.Search(&history.Query{Login: "a"}, history.Cursor{}, 10)
	got := map[mail.ID]string{}
	for _, e := range page.Entries {
		got[e.AttemptID.ID] = fmt.Sprint(e.State, ": ", e.Events[0].Kind, " by ", e.Events[0].By)
	}
	if err != nil || got[collected] != "delivered: collected by POP3 from 192.0.2.1" || got[deleted] != "removed: deleted by IMAP from 192.0.2.1" {
		t.Error(got, err)
	}
}

// stopTracking leaves the folders as in data that protocol version 1 has written: without an index and a lease.
func (c *customer) stopTracking() {
	c.corrupt("Cs/", nil)
	c.corrupt("Cl/", nil)
}

func TestUntrackedFoldersCatchUp(t *testing.T) {
	c := newIndexedCustomer(t)
	c.receive(testMailbox, 10, "kept@a")
	gone, half := c.receive(testMailbox, 10, "gone@a"), c.receive(testQueue, 10, "x@a", "y@a")
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 1, 2), To: archive, Move: true})
	c.acquireLease()
	c.stopTracking()
	before := c.records("C")
	c.finish(c.claim(), half, "x@a")
	c.mustApply(actCmd(spool.ActRemove, testMailbox, gone))
	c.do(mailCmd("new", testMailbox))
	if after := c.records("C"); !slices.Equal(before, after) {
		t.Errorf("commands of older builds have changed %q to %q", before, after)
	}
	c.wantError(mail.Conflict, folders.Delete{Selection: selection(archive, 1)})
	c.indexFolders("first")
	c.wantEntries(archive, "1:kept@a")
	c.wantEntries(folders.Inbox, "3:r0@example.com")
	c.wantEntries(folders.Waiting, "2:y@a")
}

func TestReusedLoginInheritsNoFolders(t *testing.T) {
	for _, untracked := range []bool{false, true} {
		c := newIndexedCustomer(t)
		c.mustApply(manageCmd(folders.Create, "Secret", ""))
		if c.acquireLease(); untracked {
			c.stopTracking()
		}
		if c.mustApply(directory.RemoveAccount{Login: "a", By: "op"}); !untracked && len(c.records("C")) != 1 {
			t.Errorf("records left after removing the account: %q", c.records("C"))
		}
		c.do(accountCmd("a", 1000))
		c.indexFolders("first")
		c.wantFolders("", "")
	}
}
