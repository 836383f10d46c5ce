package partial

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// fill appends count messages of one size.
func (f *fixture) fill(folder string, count, size int) {
	for i := range count {
		f.appendTo(folder, text(fmt.Sprint(folder, i), size), folders.FlagSet{})
	}
}

func TestMailReturnsToItsFolder(t *testing.T) {
	f := newFixture(t)
	f.receive(text("received", 1000), target(mailboxQueue, "a@isp.example", "b@isp.example"))
	f.appendTo("Work/2020", text("large", 2*spool.ChunkBytes+1), folders.FlagSet{Flags: folders.Seen | folders.Flagged, Keywords: []string{"urgent"}})
	f.appendTo("Work/2020", "", folders.FlagSet{})
	f.fill("Work/2020", 40, 9000)
	f.folder("Empty")
	inbox, work, lastUID := f.contents("INBOX"), f.contents("Work/2020"), f.entries("INBOX")[1].UID
	b := f.backup()
	f.expunge("INBOX", 2)
	f.expunge("Work/2020", 42)
	for _, name := range []string{"Work/2020", "Empty"} {
		f.do(folders.Manage{Login: login, Op: folders.Remove, Name: name})
	}

	predicted := f.restore(b, Request{DryRun: true}, 43, 0)
	if len(f.messages(mailboxQueue)) != 0 {
		t.Fatal("the dry run has stored mail")
	}
	if r := f.restore(b, Request{}, 43, 0); r.Folders != 2 || !r.Complete() || !reflect.DeepEqual(r, predicted) {
		t.Fatalf("result %+v, dry run %+v", r, predicted)
	}
	f.must(f.node.Close())
	f.open()
	f.wantContents("INBOX", inbox)
	f.wantContents("Work/2020", work)
	if uid := f.entries("INBOX")[0].UID; uid <= lastUID {
		t.Errorf("UID %d is used again", uid)
	}
	var err error
	for e := range f.node.Spool().Deleted(spool.Item{}, &err) {
		t.Fatalf("message %s can also be requeued from the trash", e.Message.ID)
	}
	f.restore(b, Request{}, 0, 43)
	for rec := range f.node.Directory().AuditNewest(0, &err) {
		if rec.Action != "backup restore" || rec.By != "operator" || !strings.Contains(rec.After, b.Backup.ID) {
			t.Errorf("audit record %+v", rec)
		}
		break
	}
	f.must(err)
}

func TestExistingMailIsNotDuplicated(t *testing.T) {
	f := newFixture(t)
	for i := range 5 {
		f.receive(text(fmt.Sprint("message ", i), 500), target(mailboxQueue, "a@isp.example"))
	}
	f.receive(text("queued", 500), target(accountQueue, "a@jansen.example"))
	b := f.backup()
	archive := f.folder("Archive").ID
	propose(f, folders.Transfer{Selection: f.selectFirst("INBOX", 1), To: archive, Move: true})
	propose(f, folders.Transfer{Selection: f.selectFirst("Waiting", 1), To: archive, Move: true})
	propose(f, folders.Transfer{Selection: f.selectFirst("INBOX", 1), To: archive})
	f.appendTo("Archive", f.read(f.messages(mailboxQueue)[2]), folders.FlagSet{})
	f.expunge("INBOX", 3)
	f.do(folders.StoreFlags{Selection: f.selectFirst("INBOX", 1), Op: folders.FlagsAdd, FlagSet: folders.FlagSet{Flags: folders.Seen}})
	kept := f.contents("INBOX")

	if r := f.restore(b, Request{}, 1, 5); r.Moved != 4 {
		t.Errorf("%d moved, want 4", r.Moved)
	}
	if got := f.contents("INBOX"); got[0] != kept[0] || !strings.Contains(f.read(f.messages(mailboxQueue)[5]), "message 3") {
		t.Errorf("INBOX has %q", got)
	}
}

func TestFolderRestoreReturnsEachCopyOnce(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 1, 500)
	propose(f, folders.Transfer{Selection: f.selectFirst("INBOX", 1), To: f.folder("Work").ID})
	f.fill("Work/Old", 1, 600)
	f.fill("Workshop", 1, 700)
	b := f.backup()
	f.purge(mailboxQueue)
	f.do(folders.Manage{Login: login, Op: folders.Rename, Name: "Work", NewName: "Job"})

	f.restore(b, Request{Folder: "inbox"}, 1, 0)
	f.restore(b, Request{Folder: "work/"}, 2, 0)
	f.restore(b, Request{Folder: "Work"}, 0, 2)
	if len(f.entries("Job")) != 1 || len(f.entries("Job/Old")) != 1 || len(f.messages(mailboxQueue)) != 3 {
		t.Errorf("the renamed folder has %q", f.contents("Job"))
	}
	_, err := f.tryRestore(b, Request{Folder: "Wrok"})
	f.wantError(err, mail.NotFound, `no folder "Wrok"`)
}

func TestQueuedMailReturnsOnHold(t *testing.T) {
	f := newFixture(t)
	f.putAccount(directory.Account{Login: "jansen2"})
	shared := f.receive(text("shared", 500), target(accountQueue, "a@jansen.example", "b@jansen.example"), target("account/jansen2", "c@other.example"))
	f.receive(text("spam", 500), target(quarantineQueue, "a@jansen.example"))
	f.receive(text("sent", 500), target(outboundQueue, "jansen@example.org"))
	f.receive(text("sent by another", 500), target(outboundQueue, "jansen2@example.org"))
	f.act(spool.ActHold, mailboxQueue, f.receive(text("held", 500), target(mailboxQueue, "a@isp.example")))
	original := f.messages(accountQueue)[0]
	data := f.read(original)
	b := f.backup()
	f.act(spool.ActRemove, accountQueue, shared)
	f.purge(quarantineQueue, outboundQueue, mailboxQueue, "account/jansen2")

	r := f.restore(b, Request{}, 4, 0)
	f.wantNotes(r, "on hold", "outbound mail (1 message)")
	f.restore(b, Request{}, 0, 4)
	for _, q := range []spool.QueueName{accountQueue, outboundQueue, mailboxQueue} {
		if all := f.messages(q); len(all) != 1 || all[0].Hold == nil || all[0].Hold.By != machine.RestoreActor {
			t.Fatalf("%s has %+v", q, all)
		}
	}
	queued, spam := f.messages(accountQueue)[0], f.messages(quarantineQueue)[0]
	if !reflect.DeepEqual(queued.Envelope(), original.Envelope()) || f.read(queued) != data || queued.Arrived <= original.Arrived || len(f.messages("account/jansen2")) != 0 {
		t.Errorf("restored %+v from %+v", queued, original)
	}
	if len(f.entries("Waiting"))+len(f.entries("INBOX")) != 0 {
		t.Error("held mail can be fetched")
	}
	position, err := f.node.Spool().DigestPosition(quarantineQueue)
	if f.must(err); position.UpTo != spam.ID || spam.Expires.Sub(spam.Arrived) < 24*time.Hour {
		t.Errorf("quarantined %+v, digest position %+v", spam, position)
	}
	if f.act(spool.ActRequeue, accountQueue, shared).Done != 0 {
		t.Error("the trash still has the message")
	}
	if f.act(spool.ActRelease, accountQueue, queued.ID); len(f.entries("Waiting")) != 2 {
		t.Error("released mail is not shown")
	}
}

func TestOnlyMissingRecipientsReturn(t *testing.T) {
	f := newFixture(t)
	id := f.receive(text("three", 500), target(mailboxQueue, "a@isp.example", "b@isp.example", "c@isp.example"))
	f.fill("INBOX", 1, 500)
	b := f.backup()
	f.expunge("INBOX", 1)
	later := f.backup()
	f.expunge("INBOX", 1)
	f.restore(later, Request{Messages: []mail.ID{id}}, 1, 0)
	if trash, err := f.node.Spool().TrashByID(id); err != nil || len(trash) != 1 || len(trash[0].Message.To) != 1 || trash[0].Message.To[0].Address != "a@isp.example" {
		t.Errorf("the trash has %+v: %v", trash, err)
	}
	f.restore(b, Request{Messages: []mail.ID{id}}, 1, 0)
	if all := f.entries("INBOX"); len(all) != 4 || all[3].To != "a@isp.example" {
		t.Errorf("INBOX has %+v", all)
	}
	_, err := f.tryRestore(b, Request{Messages: []mail.ID{id, id + 7}})
	f.wantError(err, mail.NotFound, "no message "+(id+7).String())
}

// A cluster that was restored from an older backup gives the same IDs to other mail.
func TestReusedIDDoesNotHideMissingMail(t *testing.T) {
	f := newFixture(t)
	older := f.backup()
	fork := func(subject string) mail.ID {
		f.host = newHost()
		_, err := older.Restore(t.Context(), f.host, repository.RestoreOptions{Dir: "/data", Node: "n1", Now: f.node.Now()})
		f.must(err)
		f.open()
		return f.receive(text(subject, 500), target(mailboxQueue, "a@isp.example"))
	}
	first, b := fork("first"), f.backup()
	if second := fork("second"); first != second {
		t.Fatalf("the IDs %s and %s differ", first, second)
	}
	f.restore(b, Request{}, 1, 0)
}

// interceptor calls before ahead of each batch of mail.
type interceptor struct {
	Cluster
	before func() error
}

func (c interceptor) RestoreMail(ctx context.Context, cmd machine.RestoreMail, data []byte) ([]mail.ID, error) {
	if err := c.before(); err != nil {
		return nil, err
	}
	return c.Cluster.RestoreMail(ctx, cmd, data)
}

// restoreUntil runs a restore, and calls interrupt ahead of its second batch.
func (f *fixture) restoreUntil(b *repository.Reader, interrupt func() error) (Result, error) {
	batches := 0
	return New(interceptor{f.node, func() error {
		if batches++; batches == 2 {
			return interrupt()
		}
		return nil
	}}).Restore(f.Context(), b, Request{Login: login})
}

func TestInterruptedOrConcurrentRestoreStoresNothingTwice(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 40, 500)
	want, b := f.contents("INBOX"), f.backup()
	f.purge(mailboxQueue)
	r, err := f.restoreUntil(b, func() error { return mail.Fail(mail.Unavailable, "no leader") })
	if f.wantError(err, mail.Unavailable, "no leader"); r.Mailbox.Messages != 16 {
		t.Fatalf("result %+v", r)
	}
	_, err = f.restoreUntil(b, func() error {
		f.restore(b, Request{}, 8, 32)
		return nil
	})
	f.wantError(err, mail.Conflict, "another restore")
	f.wantContents("INBOX", want)
}

func TestLoginOfAnotherCustomerIsRefused(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 20, 500)
	b := f.backup()
	f.purge(mailboxQueue)
	_, err := f.restoreUntil(b, func() error {
		f.removeAccount()
		f.putAccount(directory.Account{Login: login})
		return nil
	})
	f.wantError(err, mail.Conflict, "removed during the restore")
	for _, req := range []Request{{}, {DryRun: true}, {Folder: "INBOX"}} {
		_, err = f.tryRestore(b, req)
		f.wantError(err, mail.Conflict, "belongs to another customer")
	}
	if len(f.messages(mailboxQueue)) != 0 {
		t.Fatal("the new customer has got mail")
	}
	other := f.backup()
	f.removeAccount()
	f.putAccount(directory.Account{Login: "smit", Aliases: []string{"jansen"}})
	_, err = f.tryRestore(b, Request{})
	f.wantError(err, mail.Conflict, "alias of account smit")

	f.putAccount(directory.Account{Login: "smit"})
	_, err = f.tryRestore(b, Request{Folder: "INBOX"})
	f.wantError(err, mail.NotFound, "restore the whole account")
	f.restore(b, Request{}, 20, 0)
	_, err = f.tryRestore(other, Request{})
	f.wantError(err, mail.Conflict, "belongs to another customer")
	recreated := f.backup()
	f.removeAccount()
	f.restore(recreated, Request{}, 20, 0)
	f.restore(b, Request{}, 0, 20)
}

func TestSecondRunContinuesAfterQuotaIsRaised(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 20, 1000)
	f.fill("Large", 1, spool.ChunkBytes+1)
	b := f.backup()
	f.purge(mailboxQueue)
	f.putAccount(directory.Account{Login: login, Quota: 3500})
	r := f.restore(b, Request{}, 3, 0)
	if f.wantNotes(r, "(18 messages) does not fit"); r.Complete() || len(r.Skipped) != 18 || r.Skipped[17].Folder != "Large" {
		t.Fatalf("result %+v", r)
	}
	f.putAccount(directory.Account{Login: login})
	r, err := f.restoreUntil(b, func() error {
		f.putAccount(directory.Account{Login: login, Quota: 20000})
		return nil
	})
	if f.must(err); r.Mailbox.Messages != 17 || r.OverQuota.Messages != 1 {
		t.Fatalf("result with a quota that is lowered meanwhile: %+v", r)
	}
	f.putAccount(directory.Account{Login: login})
	f.restore(b, Request{}, 1, 20)
}

func TestDamagedPackSkipsOnlyItsMessages(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 3, 5000)
	f.fill("Large", 1, 2*spool.ChunkBytes)
	all, b := f.messages(mailboxQueue), f.backup()
	f.purge(mailboxQueue)
	f.must(f.store.List(t.Context(), "packs", func(o objstore.Object) error {
		data, err := objstore.ReadAll(t.Context(), f.store, o.Name, objstore.MaxObjectSize)
		f.must(err)
		data[7500] ^= 1
		data[len(data)-10000] ^= 1
		return f.store.Put(t.Context(), o.Name, data)
	}))
	r := f.restore(b, Request{}, 2, 0)
	if r.Damaged.Messages != 2 || r.Skipped[0].ID != all[1].ID || r.Skipped[1].ID != all[3].ID || !strings.Contains(r.Skipped[0].Reason, "packs/") {
		t.Fatalf("result %+v", r)
	}
}

func TestRestoreReadsOnlyTheAccount(t *testing.T) {
	f := newFixture(t)
	f.putAccount(directory.Account{Login: "smit"})
	const count, size = 20, 20_000
	for i := range count {
		f.receive(text(fmt.Sprint(i), size), target(mailboxQueue, "a@isp.example"))
		f.receive(text(fmt.Sprint("other", i), 5*size), target("mailbox/smit", "b@isp.example"))
	}
	b := f.backup()
	f.purge(mailboxQueue)
	f.receive(text("same size", size), target(mailboxQueue, "a@isp.example"))
	f.store.read.Store(0)
	f.restore(b, Request{}, count, 0)
	if read := f.store.read.Load(); read > 2.2*count*size {
		t.Errorf("read %d bytes to restore %d", read, count*size)
	}
	r := New(f.node)
	r.memoryLimit = 5000
	_, err := r.Restore(t.Context(), b, Request{Login: login})
	f.wantError(err, mail.Limit, "too many messages")
}

// changedCluster is a cluster that reads from a changed state, and has no log.
type changedCluster struct {
	Cluster
	state kv.Reader
}

func (c changedCluster) Spool() spool.Reader { return spool.Reader{R: c.state} }

func TestMessageWithLostBodyIsRestored(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", 1, body.MinLogChunkBytes-1)
	f.fill("INBOX", 1, body.MinLogChunkBytes)
	r, err := New(changedCluster{f.node, f.node.Spool().R}).Restore(t.Context(), f.backup(), Request{Login: login})
	if f.must(err); r.Present.Bytes != body.MinLogChunkBytes-1 || r.Mailbox.Bytes != body.MinLogChunkBytes {
		t.Errorf("result %+v", r)
	}
}

func TestARestoredVirusStaysOnHold(t *testing.T) {
	f := newFixture(t)
	virus := spool.Item{Queue: accountQueue, ID: f.receive(text("virus", 100), target(accountQueue, "a@jansen.example"))}
	f.receive(text("wanted", 100), target(accountQueue, "a@jansen.example"))
	change := spool.ChangeVerdict{Item: virus, Verdict: spool.FoundVirus, Virus: "Eicar"}
	f.must(f.node.RecordRescan(t.Context(), change, "", spool.Enqueue{}, nil))
	b := f.backup()
	f.purge(accountQueue)

	f.wantNotes(f.restore(b, Request{}, 2, 0), "bsmtpd queue rescan --account jansen")
	if restored := f.messages(accountQueue); !restored[0].Hold.IsForVirus() {
		t.Errorf("the hold is %+v", restored[0].Hold)
	}
}

func TestListPagesThroughAnAccount(t *testing.T) {
	f := newFixture(t)
	f.fill("Work", 2, 500)
	f.receive(text("=?utf-8?q?caf=C3=A9?=", 500), target(accountQueue, "a@jansen.example"), target(quarantineQueue, "b@jansen.example"))
	f.fill("INBOX", 1, 500)
	b, req := f.backup(), ListRequest{Login: login, Limit: 1}
	var got []string
	for more := true; more; {
		page, err := New(f.node).List(t.Context(), b, req)
		f.must(err)
		for _, m := range page.Messages {
			got, req.After = append(got, fmt.Sprint(m.Folder, " ", m.Subject, " ", m.To)), m.ID
		}
		if more = page.More; !slices.Contains(page.Folders, FolderSummary{"Work", Count{2, 1000}}) {
			t.Fatalf("folders %+v", page.Folders)
		}
	}
	if want := []string{"Work Work0 []", "Work Work1 []", "Waiting café [a@jansen.example]", "(quarantine) café [b@jansen.example]", "INBOX INBOX0 []"}; !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
	_, err := New(f.node).List(t.Context(), b, ListRequest{Login: "janse"})
	f.wantError(err, mail.NotFound, "has no account janse")
}

func TestRestoreStopsWhenTheDiskIsNearlyFull(t *testing.T) {
	f := newFixture(t)
	f.fill("INBOX", spool.MaxRestoreBatch+1, 500)
	b := f.backup()
	f.purge(mailboxQueue)
	r := New(f.node)
	r.CheckSpace = func() error {
		if len(f.messages(mailboxQueue)) > 0 {
			return mail.Fail(mail.LowSpace, "low on disk space")
		}
		return nil
	}
	_, err := r.Restore(t.Context(), b, Request{Login: login})
	f.wantError(err, mail.LowSpace, "repeat the restore")
	f.restore(b, Request{}, 1, spool.MaxRestoreBatch)
}
