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

// customer is account a, who has room for 1000 bytes, at a desk.
type customer struct {
	*desk
	folders.Reader
	effects []spool.Effect // of the last command
}

const (
	hisBox   spool.QueueName = "mailbox/a"
	hisQueue spool.QueueName = "account/a"

	drafts, sent, archive folders.FolderID = 3, 4, 5
)

// newCustomer has never looked into his folders. When the test ends, his rows must be sound.
func newCustomer(t *testing.T) *customer {
	d := newDesk(t)
	c := &customer{desk: d, Reader: folders.Reader{R: d.db}}
	t.Cleanup(func() {
		if _, err := (spool.Reader{R: c.db}).Verify(func(f spool.Fault) { t.Error(f.Text) }, nil); err != nil {
			t.Error(err)
		}
		if _, err := c.Verify(func(text string) { t.Error(text) }); err != nil {
			t.Error(err)
		}
	})
	return c
}

func opened(t *testing.T) *customer {
	c := newCustomer(t)
	c.open("first")
	return c
}

// open sorts his mail in a cluster, one message at a time.
func (c *customer) open(cluster string) {
	c.t.Helper()
	for !c.ask(folders.Index{Login: "a", Cluster: cluster, Limit: 1}).(bool) {
	}
}

// try applies a command a second later.
func (c *customer) try(fields any, beside string) Reply {
	command := cmd(fields)
	command.beside = []byte(beside)
	c.at = c.at.Add(time.Second)
	replies, effects := c.apply(c.next, entryOf(c.at, command))
	c.next, c.effects = c.next+1, effects
	return replies[0][0]
}

func (c *customer) ask(fields any) any {
	c.t.Helper()
	r := c.try(fields, "")
	if r.Err != nil {
		c.t.Fatal(r.Err)
	}
	return r.Value
}

// refused wants an error of a kind.
func (c *customer) refused(kind mail.Kind, fields any) {
	c.t.Helper()
	if err := c.try(fields, "").Err; err == nil || mail.KindOf(err) != kind {
		c.t.Errorf("%+v was answered with %v", fields, err)
	}
}

// gets brings a message of so many bytes for some recipients.
func (c *customer) gets(q spool.QueueName, size int, to ...mail.Address) mail.ID {
	c.t.Helper()
	target := spool.Target{Queue: q}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: a})
	}
	e := spool.Enqueue{Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(size), Targets: []spool.Target{target}}
	r := c.try(Arrive{Message: spool.EnqueueFiltered{Enqueue: e}}, strings.Repeat("x", size))
	if r.Err != nil || r.Value.(spool.EnqueueResult).ID == 0 {
		c.t.Fatalf("mail was not taken: %+v", r)
	}
	return r.Value.(spool.EnqueueResult).ID
}

func (c *customer) led(to spool.EffectKind) bool {
	return slices.ContainsFunc(c.effects, func(e spool.Effect) bool { return e.Kind == to })
}

func (c *customer) folder(id folders.FolderID) folders.Folder {
	c.t.Helper()
	f, err := c.Folder("a", id)
	if err != nil {
		c.t.Fatal(err)
	}
	return f
}

// shows wants the entries of a folder: number, recipient, and marks if there are any.
func (c *customer) shows(in folders.FolderID, want string) {
	c.t.Helper()
	var all []string
	var err error
	for e := range c.Entries("a", in, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
		text := fmt.Sprintf("%d:%s", e.UID, e.To)
		if e.FlagSet.Flags != 0 || len(e.FlagSet.Keywords) > 0 {
			text += fmt.Sprint(e.FlagSet)
		}
		all = append(all, text)
	}
	if got := strings.Join(all, " "); got != want || err != nil {
		c.t.Errorf("folder %d shows %q, %v; want %q", in, got, err, want)
	}
}

// named wants the folders that he has made, and what of them is subscribed.
func (c *customer) named(want, subscribed string) {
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
		c.t.Errorf("he has %q, and subscribes to %q; want %q and %q", names, b.Subscribed, want, subscribed)
	}
}

func (c *customer) uses(bytes int64) {
	c.t.Helper()
	if u, err := quota.Get(c.db, "a"); err != nil || u.Bytes != bytes {
		c.t.Errorf("he uses %+v, %v; want %d bytes", u, err, bytes)
	}
}

func some(in folders.FolderID, uids ...folders.UID) folders.Selection {
	return folders.Selection{Login: "a", Folder: in, UIDs: uids}
}

func arrange(verb folders.FolderOp, name, to string) folders.Manage {
	return folders.Manage{Login: "a", Op: verb, Name: name, NewName: to}
}

func operator(action spool.Action, q spool.QueueName, id mail.ID) spool.Act {
	return spool.Act{Action: action, Items: []spool.Item{{Queue: q, ID: id}}, By: "op"}
}

func (c *customer) claim() spool.ClaimResult {
	return c.ask(spool.Claim{Queue: hisQueue, Node: "n", Cause: spool.CauseNew, TTL: 10 * time.Minute}).(spool.ClaimResult)
}

// finish ends a push that has brought a message to these recipients.
func (c *customer) finish(push spool.ClaimResult, id mail.ID, to ...mail.Address) {
	r := spool.Result{ID: id}
	for _, a := range to {
		r.To = append(r.To, spool.RecipientResult{Address: a, Status: spool.Sent})
	}
	c.ask(spool.Finish{Queue: hisQueue, Session: push.Session, Outcome: spool.OutcomeDone, Results: []spool.Result{r}})
}

func TestFoldersShowWhatWasThereAndWhatComesAndGoes(t *testing.T) {
	c := newCustomer(t)
	c.gets(hisBox, 10, "old@a")
	id := c.gets(hisQueue, 10, "x@a", "y@a", "x@a")
	c.shows(folders.Inbox, "")
	c.ask(folders.Index{Login: "a", Cluster: "first", Limit: 1})
	c.refused(mail.Conflict, folders.Delete{Selection: some(folders.Inbox, 1)})
	c.gets(hisBox, 10, "meanwhile@a")
	c.open("first")
	c.shows(folders.Inbox, "1:old@a 2:meanwhile@a")
	c.shows(folders.Waiting, "1:x@a 2:y@a")
	before := c.folder(folders.Waiting).ChangeSeq
	if c.finish(c.claim(), id, "y@a"); !c.led(spool.EffectFolders) {
		t.Error("nobody is told that a message has left")
	}
	c.shows(folders.Waiting, "1:x@a")
	if f := c.folder(folders.Waiting); !slices.Equal(f.ChangedSince(before), []folders.UIDRange{{From: 2, To: 2}}) {
		t.Errorf("changes are said to be in %v", f.ChangedSince(before))
	}
	c.refused(mail.NotFound, folders.Index{Login: "nobody", Cluster: "first", Limit: 1})
}

func TestWhoIsFarBehindLooksAtTheWholeFolder(t *testing.T) {
	c := opened(t)
	for range 20 {
		c.gets(hisBox, 1, "x@a")
	}
	f := c.folder(folders.Inbox)
	for changes, want := range map[uint64][]folders.UIDRange{20: nil, 4: {{From: 5, To: 20}}, 3: {{From: 1, To: 20}}, 21: {{From: 1, To: 20}}} {
		if got := f.ChangedSince(changes); !slices.Equal(got, want) {
			t.Errorf("since change %d: %v, want %v", changes, got, want)
		}
	}
}

func TestAFolderNeedsANameThatIsFree(t *testing.T) {
	c := opened(t)
	for _, name := range []string{"", "/", "/a", "a//b", "a*", "100%", "a\r\nb", "\xff", strings.Repeat("a/", folders.MaxDepth) + "a", strings.Repeat("a", folders.MaxNameBytes+1)} {
		c.refused(mail.Invalid, arrange(folders.Create, name, ""))
	}
	c.ask(arrange(folders.Create, "inbox/Überweisungen/", ""))
	for _, name := range []string{"Inbox", "Waiting", "Trash/", "INBOX/Überweisungen"} {
		c.refused(mail.Exists, arrange(folders.Create, name, ""))
	}
	c.refused(mail.Invalid, folders.Manage{Login: "a", Op: folders.Create, Name: "All", SpecialUse: "All"})
	c.named("INBOX/Überweisungen", "")
}

func TestAFolderIsRenamedWithAllBelowIt(t *testing.T) {
	c := opened(t)
	for _, name := range []string{"Work", "Work/Jansen", "Workshop", "Old/Jansen"} {
		c.ask(arrange(folders.Create, name, ""))
	}
	c.ask(arrange(folders.Subscribe, "Work/Jansen", ""))
	c.refused(mail.Exists, arrange(folders.Rename, "Work", "Old"))
	c.refused(mail.Invalid, arrange(folders.Rename, "Work", "Work/Done"))
	c.refused(mail.NotFound, arrange(folders.Rename, "Wor", "Play"))
	c.refused(mail.Denied, arrange(folders.Rename, "inbox", "Play"))
	c.named("Work Work/Jansen Workshop Old/Jansen", "Work/Jansen")
	c.ask(arrange(folders.Rename, "Work", "Job"))
	c.ask(arrange(folders.Rename, "Old", "Older")) // there is only what is below it
	c.named("Job Job/Jansen Workshop Older/Jansen", "Job/Jansen")
}

func TestOnlyAnEmptyFolderIsRemovedAndTheNextOfItsNameIsAnother(t *testing.T) {
	c := opened(t)
	c.gets(hisBox, 10, "x@a")
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 1), To: archive, Move: true})
	was := c.folder(archive)
	c.refused(mail.Conflict, arrange(folders.Remove, "Archive", ""))
	c.refused(mail.Denied, arrange(folders.Remove, "Waiting", ""))
	c.ask(folders.Delete{Selection: some(archive, 1)})
	c.ask(arrange(folders.Remove, "Archive", ""))
	c.ask(arrange(folders.Create, "Archive", ""))
	c.refused(mail.NotFound, folders.Transfer{Selection: some(folders.Inbox, 1), To: archive})
	if is := c.folder(8); is.Name != was.Name || is.SpecialUse != folders.Archive || is.UIDValidity <= was.UIDValidity {
		t.Errorf("%+v follows %+v", is, was)
	}
	c.uses(0)
}

func TestKeywordsCountOnceWhateverTheirCase(t *testing.T) {
	c := opened(t)
	c.gets(hisBox, 10, "x@a", "y@a")
	flag := func(how folders.FlagOp, flags folders.Flags, keywords ...string) folders.StoreFlags {
		return folders.StoreFlags{Selection: some(folders.Inbox, 1, 9), Op: how, FlagSet: folders.FlagSet{Flags: flags, Keywords: keywords}}
	}
	c.ask(flag(folders.FlagsAdd, folders.Seen, "$Junk", "work", "$JUNK"))
	c.ask(flag(folders.FlagsAdd, folders.Flagged, "Work"))
	c.shows(folders.Inbox, "1:x@a{5 [$Junk work]} 2:y@a")
	if c.ask(flag(folders.FlagsAdd, folders.Seen)); c.led(spool.EffectFolders) {
		t.Error("nothing is news")
	}
	c.ask(flag(folders.FlagsClear, folders.Flagged, "$junk"))
	c.shows(folders.Inbox, "1:x@a{1 [work]} 2:y@a")
	many := make([]string, folders.MaxKeywords)
	for i := range many {
		many[i] = fmt.Sprint("k", i)
	}
	c.refused(mail.Limit, flag(folders.FlagsAdd, 0, many...))
	c.refused(mail.Invalid, flag(folders.FlagsAdd, 0, `\Recent`))
	c.refused(mail.Invalid, flag(0, folders.Deleted))
	c.ask(flag(folders.FlagsSet, folders.Deleted))
	c.ask(folders.Delete{Selection: some(folders.Inbox, 1, 2), OnlyFlagged: true})
	c.shows(folders.Inbox, "2:y@a")
	if f := c.folder(folders.Inbox); !slices.Equal(f.Keywords, []string{"$Junk", "work"}) {
		t.Errorf("the folder tells of %q", f.Keywords)
	}
}

func TestCopiesTakeRoomAndAreMadeAllOrNone(t *testing.T) {
	c := opened(t)
	c.gets(hisBox, 300, "x@a")
	c.gets(hisBox, 300, "y@a")
	c.ask(folders.StoreFlags{Selection: some(folders.Inbox, 2), Op: folders.FlagsSet, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	c.refused(mail.OverQuota, folders.Transfer{Selection: some(folders.Inbox, 1, 2), To: archive})
	c.refused(mail.Denied, folders.Transfer{Selection: some(folders.Inbox, 1), To: folders.Waiting})
	c.uses(600)
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 2), To: archive})
	c.uses(900)
	c.ask(folders.Delete{Selection: some(folders.Inbox, 1, 2)}) // the text of the copy stays
	c.shows(archive, "1:y@a{1 []}")
	c.uses(300)
}

func TestWhoIsFullMovesMailOutOfWaitingAllTheSame(t *testing.T) {
	c := opened(t)
	c.gets(hisQueue, 900, "x@a", "y@a")
	c.refused(mail.OverQuota, folders.Transfer{Selection: some(folders.Waiting, 1), To: archive})
	c.ask(folders.Transfer{Selection: some(folders.Waiting, 1), To: archive, Move: true})
	c.shows(folders.Waiting, "2:y@a")
	c.uses(1800)
	c.ask(folders.Transfer{Selection: some(folders.Waiting, 2), To: archive, Move: true})
	c.shows(archive, "1:x@a 2:y@a")
	if c.uses(900); c.claim().Denial != spool.Empty {
		t.Error("what he has moved is pushed")
	}
}

func TestAMessageForManyTakesRoomOnceInTrash(t *testing.T) {
	c := opened(t)
	c.gets(hisQueue, 100, "x@a", "y@a", "z@a")
	c.gets(hisQueue, 10, "x@a", "y@a")
	c.ask(folders.Transfer{Selection: some(folders.Waiting, 1, 2, 3, 4, 5), To: archive, Move: true})
	c.shows(archive, "1:x@a 2:y@a 3:z@a 4:x@a 5:y@a")
	c.uses(110)
	c.ask(folders.Delete{Selection: some(archive, 1, 3, 4, 5)})
	c.shows(archive, "2:y@a")
	c.uses(100)
}

func TestMailLeavesWaitingOnlyWhenNoPushIsAtWork(t *testing.T) {
	c := opened(t)
	id := c.gets(hisQueue, 10, "x@a", "y@a")
	push := c.claim()
	expunge := folders.Delete{Selection: some(folders.Waiting, 1, 2), OnlyFlagged: true}
	if c.ask(expunge).(folders.EditResult).Busy || c.led(spool.EffectStop) {
		t.Error("a push is ended for an expunge of nothing")
	}
	move := folders.Transfer{Selection: some(folders.Waiting, 1, 2), To: archive, Move: true}
	for _, command := range []any{folders.Delete{Selection: move.Selection}, move} {
		if done := c.ask(command).(folders.EditResult); !done.Busy || len(done.UIDs) > 0 || !c.led(spool.EffectStop) {
			t.Errorf("%T while it is pushed: %+v, %+v", command, done, c.effects)
		}
	}
	if c.finish(push, id, "x@a"); c.claim().Denial != spool.Held {
		t.Error("the next push comes before he has asked again")
	}
	if done := c.ask(move).(folders.EditResult); !slices.Equal(done.UIDs, []folders.UID{2}) || !slices.Equal(done.As, []folders.UID{1}) {
		t.Errorf("after the push: %+v", done)
	}
	c.shows(archive, "1:y@a")
}

func TestWhatHeAppendsIsKeptWithItsDateAndMarks(t *testing.T) {
	c := opened(t)
	letter := folders.Append{Login: "a", Folder: sent, Size: 5, Date: 77, FlagSet: folders.FlagSet{Flags: folders.Seen, Keywords: []string{"k", "K"}}}
	if r := c.try(letter, "hello"); r.Value != folders.UID(1) {
		t.Fatalf("%+v", r)
	}
	if e, _, _ := c.Entry("a", sent, 1); e.Date != 77 || !folders.IsPlaceholder(e.To) {
		t.Errorf("it stands there as %+v", e)
	}
	staged := c.try(spool.Stage{}, "in parts").Value.(spool.StageResult)
	draft := folders.Append{Login: "a", Folder: drafts, Size: 8, Staged: staged.Body}
	c.ask(draft)
	c.refused(mail.Invalid, draft) // its text is a message's now
	c.refused(mail.Denied, folders.Append{Login: "a", Folder: folders.Waiting})
	if r := c.try(folders.Append{Login: "a", Folder: sent, Size: 990}, strings.Repeat("x", 990)); mail.KindOf(r.Err) != mail.OverQuota {
		t.Errorf("without room: %+v", r)
	}
	c.shows(sent, "1:a@stored.invalid{1 [k]}")
	c.shows(folders.Inbox, "")
	c.uses(13)
}

func TestHeldMailIsOutOfSightAndComesBackAsNew(t *testing.T) {
	c := opened(t)
	id := c.gets(hisQueue, 10, "x@a")
	c.ask(operator(spool.ActHold, hisQueue, id))
	c.shows(folders.Waiting, "")
	c.ask(folders.Delete{Selection: some(folders.Waiting, 1)})
	if c.borrow().Loan.CoversQueue {
		t.Error("a queue is lent that offers nothing")
	}
	c.ask(operator(spool.ActRelease, hisQueue, id))
	c.shows(folders.Waiting, "2:x@a")
}

func TestFiledMailThatWasHeldComesBackToItsFolder(t *testing.T) {
	c := opened(t)
	id := c.gets(hisBox, 10, "x@a", "y@a")
	c.ask(folders.StoreFlags{Selection: some(folders.Inbox, 1), Op: folders.FlagsSet, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 1), To: archive, Move: true})
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 2), To: drafts, Move: true})
	c.ask(operator(spool.ActHold, hisBox, id))
	c.shows(archive, "")
	c.ask(arrange(folders.Remove, "Drafts", ""))
	c.ask(operator(spool.ActRelease, hisBox, id))
	c.shows(archive, "2:x@a{1 []}")
	c.shows(folders.Inbox, "3:y@a")
}

func TestTheHistoryTellsThatHeCollectedOrDeletedMailHimself(t *testing.T) {
	c := opened(t)
	collected, deleted := c.gets(hisQueue, 10, "x@a"), c.gets(hisBox, 10, "y@a")
	c.ask(folders.ReleaseLease{Login: "a", Collected: []folders.Copy{{ID: collected, To: "x@a", Queued: true}}, By: "POP3 from 192.0.2.1"})
	c.ask(folders.Delete{Selection: some(folders.Inbox, 1), By: "IMAP from 192.0.2.1"})
	page, err := history.Reader{R: c.db}.Search(&history.Query{Login: "a"}, history.Cursor{}, 10)
	got := map[mail.ID]string{}
	for _, e := range page.Entries {
		got[e.AttemptID.ID] = fmt.Sprint(e.State, ": ", e.Events[0].Kind, " by ", e.Events[0].By)
	}
	if err != nil || got[collected] != "delivered: collected by POP3 from 192.0.2.1" || got[deleted] != "removed: deleted by IMAP from 192.0.2.1" {
		t.Error(got, err)
	}
}

func TestFoldersCatchUpWithWhatTheReleaseBeforeHasDone(t *testing.T) {
	c := opened(t)
	c.gets(hisBox, 10, "kept@a")
	gone, half := c.gets(hisBox, 10, "gone@a"), c.gets(hisQueue, 10, "x@a", "y@a")
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 1, 2), To: archive, Move: true})
	c.borrow()
	c.ask(StepBack{Most: BackRows})
	before := c.rows("C")
	c.finish(c.claim(), half, "x@a")
	c.ask(operator(spool.ActRemove, hisBox, gone))
	c.do(mailCmd("new", hisBox))
	if after := c.rows("C"); !slices.Equal(before, after) {
		t.Errorf("commands of older builds have changed %q to %q", before, after)
	}
	c.refused(mail.Conflict, folders.Delete{Selection: some(archive, 1)})
	c.open("first")
	c.shows(archive, "1:kept@a")
	c.shows(folders.Inbox, "3:r0@example.com")
	c.shows(folders.Waiting, "2:y@a")
}

func TestTheNextAccountOfHisNameGetsNoneOfHisFolders(t *testing.T) {
	for _, back := range []bool{false, true} {
		c := opened(t)
		c.ask(arrange(folders.Create, "Secret", ""))
		if c.borrow(); back {
			c.ask(StepBack{Most: BackRows})
		}
		if c.ask(directory.RemoveAccount{Login: "a", By: "op"}); !back && len(c.rows("C")) != 1 {
			t.Errorf("he leaves %q", c.rows("C"))
		}
		c.do(accountCmd("a", 1000))
		c.open("first")
		c.named("", "")
	}
}
