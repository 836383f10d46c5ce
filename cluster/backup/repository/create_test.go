package repository_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
)

func TestRestoreHasTheSameRecordsAsABackupFile(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), objstore.NewDir(host.MemFS(vfs.NewMem()), "/repo")
	s.add(3, 100)
	s.add(2, 2*body.ChunkBytes+1)
	s.backup(store)
	s.add(20, 3000)
	id := s.backup(store).ID
	var file bytes.Buffer
	_, err := s.node.Backup(t.Context(), &file)
	must(t, err)

	fromFile := crashfs.New()
	info, err := datadir.Restore(hostOf(fromFile), datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1}, &file)
	must(t, err)
	fromRepo, result, err := tryRestore(t, open(t, store, s.keyring), id, repository.RestoreOptions{})
	must(t, err)
	var hashes []string
	for _, disk := range []*crashfs.FS{fromFile, fromRepo} {
		report, err := datadir.Verify(hostOf(disk), "/data", "n1", s.keyring, nil)
		must(t, err)
		hashes = append(hashes, report.Hash)
	}
	if hashes[0] == "" || hashes[0] != hashes[1] || result.Info.Records != info.Records || result.Bodies != 25 {
		t.Fatalf("hashes %q; restored %+v, want %+v", hashes, result, info)
	}
	if src := s.source(); !slices.Contains(src.Exclude, membership.Prefix) {
		t.Errorf("only %q are omitted", src.Exclude)
	}
}

func TestRestoreCanSuspendDelivery(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(2, 1000)
	s.backup(store)
	var file bytes.Buffer
	_, err := s.node.Backup(t.Context(), &file)
	must(t, err)
	disk := crashfs.New()
	_, err = datadir.Restore(hostOf(disk), datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1, SuspendDelivery: true}, &file)
	must(t, err)

	for restored, want := range map[*server]bool{
		startServer(t, disk, s.keyring, nil): true,
		restore(t, store, s.keyring, "", repository.RestoreOptions{SuspendDelivery: true}, s.mail): true,
		restore(t, store, s.keyring, "", repository.RestoreOptions{}, s.mail):                      false,
	} {
		got, err := restored.node.Spool().ActiveSuspension(testQueue, restored.node.Now())
		if err != nil || (got != nil) != want {
			t.Fatalf("suspension %+v, %v; want one: %v", got, err, want)
		}
		if want {
			must(t, restored.node.Suspend(t.Context(), spool.Suspend{Scope: spool.ScopeAll, Resume: true, By: "test"}))
		}
	}
}

func TestRestoreDoesNotReviveEmergencyInboxLinks(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	login, digest := testQueue.Login(), inbox.DigestOf("the code")
	domain := directory.Domain{Name: "a.example", Login: login}
	_, err := command.Propose(t.Context(), s.node, directory.PutDomains{Items: []directory.PutDomain{{Domain: domain}}})
	must(t, err)
	links := inbox.Create{Login: login, Lifetime: inbox.MaxLifetime, Items: []inbox.Item{{Address: "eva@a.example", Digest: digest}}}
	must(t, s.node.CreateInboxLinks(t.Context(), machine.CreateInboxLinks{Create: links}, nil))
	s.backup(store)

	restored := restore(t, store, s.keyring, "", repository.RestoreOptions{}, s.mail).node
	if link, err := restored.InboxLinks().LinkByDigest(digest, restored.Now()); mail.CodeOf(err) != mail.CodeLinkExpired {
		t.Errorf("the restored server has the link %+v: %v", link, err)
	}
}

// countReads counts the chunks that a backup reads from the log.
type countReads struct {
	body.Log
	count *int
}

func (l countReads) Chunk(p body.LogPos) ([]byte, error) {
	*l.count++
	return l.Log.Chunk(p)
}

// intercept returns src with a function that may change each snapshot.
func intercept(src repository.Source, change func(s *dump.Source, pinned bool)) repository.Source {
	snapshot := src.Snapshot
	src.Snapshot = func(pinLog bool) (dump.Source, error) {
		s, err := snapshot(pinLog)
		change(&s, pinLog)
		return s, err
	}
	return src
}

func TestSecondBackupCostsOnlyWhatIsNew(t *testing.T) {
	s, store := newServer(t, testKeyring(1)), newStore()
	s.add(100, 50<<10)
	first := s.backup(store)
	firstBytes := store.written.Swap(0)
	added := s.add(1, 50<<10)
	reads := 0
	second, err := createFrom(t.Context(), store, intercept(s.source(), func(s *dump.Source, _ bool) { s.Log = countReads{s.Log, &reads} }))
	must(t, err)
	if written := store.written.Load(); second.Parent != first.ID || written*100 > 3*firstBytes || reads != 1 || len(second.Warnings) > 0 {
		t.Fatalf("wrote %d bytes after %d, and read %d chunks: %+v", written, firstBytes, reads, second)
	}
	wantNoGarbage(t, store, s.keyring)

	b, err := open(t, store, s.keyring).OpenBackup(t.Context(), "")
	must(t, err)
	store.read.Store(0)
	bodies, err := b.Locate(t.Context(), func(id body.ID) bool { return id == added[0] })
	must(t, err)
	in, _, err := bodies.Open(t.Context(), added[0])
	must(t, err)
	var got bytes.Buffer
	if _, err := got.ReadFrom(in); err != nil || got.String() != s.mail[added[0]] || store.read.Load() > 60<<10 {
		t.Fatalf("read %d bytes for a body of %d: %v", store.read.Load(), got.Len(), err)
	}
	_, _, err = bodies.Open(t.Context(), added[0]+1)
	wantError(t, err, mail.NotFound, "has no body")
}

func TestMailFlowsDuringABackup(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	old := s.add(60, 4000)
	var want mailSet
	pinnedReads, pages := 0, 0
	_, err := createFrom(t.Context(), store, intercept(s.source(), func(snapshot *dump.Source, pinned bool) {
		if pages++; pinned {
			want, snapshot.Log = maps.Clone(s.mail), countReads{snapshot.Log, &pinnedReads}
		}
		s.add(1, 4000)
		s.purge(old[0], old[len(old)-1])
		old = old[1 : len(old)-1]
	}))
	must(t, err)
	if pinnedReads > 4 || pages < 8 {
		t.Errorf("read %d chunks while the log was pinned, and used %d snapshots", pinnedReads, pages)
	}
	wantBackup(t, open(t, store, s.keyring), "", want)
}

func TestBackupDoesNotChaseMailThatArrivesFaster(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(4, testPackBytes)
	snapshots := 0
	_, err := createFrom(t.Context(), store, intercept(s.source(), func(*dump.Source, bool) {
		if snapshots++; snapshots > 10 {
			t.Fatal("the first pass does not end")
		}
		s.add(2, testPackBytes)
	}))
	must(t, err)
}

// brokenLog cannot read some chunks.
type brokenLog struct {
	body.Log
	broken func(body.LogPos) bool
}

func (l brokenLog) Chunk(p body.LogPos) ([]byte, error) {
	if l.broken(p) {
		return nil, mail.Fail(mail.NotFound, "truncated")
	}
	return l.Log.Chunk(p)
}

func breakBodies(s *dump.Source, ids ...mail.ID) {
	s.Log = brokenLog{s.Log, func(p body.LogPos) bool { return slices.Contains(ids, mail.NewID(p.Index, 0)) }}
}

func TestBodyThatVanishesAfterTheSnapshotIsNotRecordedAsLost(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	ids := s.add(3, 1000)
	result, err := createFrom(t.Context(), store, intercept(s.source(), func(snapshot *dump.Source, pinned bool) {
		if breakBodies(snapshot, ids[1]); pinned {
			s.purge(ids[1])
		}
	}))
	if err != nil || result.LostChunks != 0 {
		t.Fatalf("%+v, %v", result, err)
	}
	wantBackup(t, open(t, store, s.keyring), "", s.mail)
	wantNoGarbage(t, store, s.keyring)
}

func TestUnreadableBodyIsTakenFromTheParentOrReported(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	saved := s.add(3, 1000)
	s.backup(store)
	store.edit(store.names("packs/")[0], flipMiddle) // in the second body, so the first must be copied from the pack
	verify(t, open(t, store, s.keyring))
	lost := s.add(1, 1000)[0]
	result, err := createFrom(t.Context(), store, intercept(s.source(), func(s *dump.Source, _ bool) { breakBodies(s, saved[0], lost) }))
	must(t, err)
	wantWarning(t, result.Warnings, "unreadable on node n1")
	report := verify(t, open(t, store, s.keyring)).Backups[1]
	if result.LostChunks != 1 || len(report.Messages) != 1 || report.Messages[0].ID != lost {
		t.Fatalf("%+v, %+v", result, report)
	}
	_, restored, err := tryRestore(t, open(t, store, s.keyring), "", repository.RestoreOptions{})
	if err != nil || !slices.Equal(restored.Messages, report.Messages) {
		t.Fatalf("%+v, %v", restored, err)
	}
	wantBackup(t, open(t, store, s.keyring), s.backup(store).ID, s.mail)
}

func TestForkedHistoryDoesNotReuseBodies(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(20, 4000)
	must(t, s.node.Close())
	a := startServer(t, s.disk.CrashClone(vfs.CrashCloneCfg{}), s.keyring, s.mail)
	b := startServer(t, s.disk.CrashClone(vfs.CrashCloneCfg{}), s.keyring, s.mail)
	// Small bodies are not in the log, so their checksums are unknown and only the history tells them apart.
	if inA, inB := a.add(10, 100), b.add(10, 100); !slices.Contains(inA, inB[5]) {
		t.Fatalf("the branches use different IDs: %v and %v", inA, inB)
	}
	first := a.backup(store)
	second := b.backup(store)
	wantBackup(t, open(t, store, s.keyring), second.ID, b.mail)
	if second.WrittenBytes > first.WrittenBytes/4 {
		t.Errorf("the common history was not reused: wrote %d bytes after %d", second.WrittenBytes, first.WrittenBytes)
	}
}

func TestNodeThatIsBehindReusesTheNewerBackup(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(20, 4000)
	var behind []dump.Source
	for range 3 { // for the bases, the bodies and the state
		snapshot, err := s.source().Snapshot(false)
		must(t, err)
		behind = append(behind, snapshot)
	}
	want := maps.Clone(s.mail)
	s.add(5, 4000)
	s.backup(store)
	packs := store.names("packs/")
	src := s.source()
	src.Node, src.Snapshot = "n2", func(bool) (next dump.Source, err error) {
		next, behind = behind[0], behind[1:]
		return next, nil
	}
	result, err := createFrom(t.Context(), store, src)
	must(t, err)
	wantBackup(t, open(t, store, s.keyring), result.ID, want)
	if got := store.names("packs/"); !slices.Equal(got, packs) {
		t.Errorf("%d packs, want %d", len(got), len(packs))
	}
}

func TestParentWithOtherDataIsNotTrusted(t *testing.T) {
	a, b, store := newServer(t, atrest.Keyring{}), newServer(t, atrest.Keyring{}), newStore()
	a.add(10, 100)
	a.add(10, 1000)
	b.add(10, 100)
	b.add(10, 1000)
	first := a.backup(store)
	other := newStore()
	forged := b.backup(other)
	// The first manifest claims the second node's cluster and history.
	object := "backups/" + strings.ToLower(first.ID)
	fields, theirs := manifestFields(t, store, object), manifestFields(t, other, "backups/"+strings.ToLower(forged.ID))
	fields["terms"], fields["cluster"] = theirs["terms"], theirs["cluster"]
	putManifestFields(t, store, object, fields)
	result := b.backup(store)
	wantWarning(t, result.Warnings, "has other data")
	wantBackup(t, open(t, store, b.keyring), result.ID, b.mail)
}

func TestBackupFailsIfTheStateIsReplaced(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(3, 1000)
	replaced, snapshots := errors.New("replaced"), 0
	_, err := createFrom(t.Context(), store, intercept(s.source(), func(s *dump.Source, _ bool) {
		snapshots++
		taken := snapshots
		s.CheckValid = func() error {
			if taken == 1 && snapshots > 1 {
				return replaced
			}
			return nil
		}
	}))
	if !errors.Is(err, replaced) || len(store.names("backups/")) > 0 {
		t.Fatalf("%v, %q", err, store.names("backups/"))
	}
}

func TestInterruptedBackupIsResumed(t *testing.T) {
	s, store := newServer(t, testKeyring(1)), newStore()
	s.add(60, testPackBytes)
	for range 2 {
		ctx, cancel := context.WithCancel(t.Context())
		target := len(store.names("packs/")) + 21
		store.after = func(_, _ string) error {
			if len(store.names("packs/")) == target {
				cancel()
			}
			return nil
		}
		if _, err := createFrom(ctx, store, s.source()); !errors.Is(err, context.Canceled) || len(store.names("locks/")) > 0 {
			t.Fatalf("%v, %q", err, store.names("locks/"))
		}
		cancel()
	}
	store.after = nil
	s.backup(store)
	if packs := len(store.names("packs/")); packs > 62 || len(store.names("checkpoints/")) > 0 {
		t.Errorf("%d packs for 60 bodies; checkpoints %q", packs, store.names("checkpoints/"))
	}
	wantBackup(t, open(t, store, s.keyring), "", s.mail)
}

func TestNodeWritesOneBackupAtATime(t *testing.T) {
	s := newServer(t, atrest.Keyring{})
	_, err := createFrom(t.Context(), newStore(), intercept(s.source(), func(*dump.Source, bool) {
		_, err := s.tryBackup(newStore())
		wantError(t, err, mail.Conflict, "already writing")
	}))
	must(t, err)
	s.backup(newStore())
}

// contains reports whether any object holds text in the clear.
func (s *memStore) contains(text string) bool {
	return slices.ContainsFunc(s.names(""), func(name string) bool { return bytes.Contains(s.objects[name].data, []byte(text)) })
}

func TestDeletedMailLeavesTheRepository(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	ids := s.add(8, 2000)
	deleted := s.mail[ids[1]]
	s.backup(store)
	s.purge(ids[1:]...)
	if !store.contains(deleted) {
		t.Fatal("the test cannot find a body")
	}
	for range 2 { // the first backup finds out that the pack is mostly dead
		s.backup(store)
	}
	prune(t, open(t, store, s.keyring), keepLast(1))
	if store.contains(deleted) {
		t.Error("the deleted message is still stored")
	}
	wantBackup(t, open(t, store, s.keyring), "", s.mail)
}

func TestEachBackupNeedsOnlyItsOwnKey(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(5, 3000)
	plain := s.backup(store)
	must(t, s.node.ApplyKeys(testKeyring(1), false))
	old := s.backup(store)
	wantWarning(t, old.Warnings, "first backup with key")
	_, restored, err := tryRestore(t, open(t, store, testKeyring(1)), plain.ID, repository.RestoreOptions{})
	must(t, err)
	wantWarning(t, restored.Warnings, "not encrypted")
	prune(t, open(t, store, atrest.Keyring{}), repository.PruneOptions{Remove: []string{plain.ID}})
	if store.contains("confidential") || store.contains("jansen") {
		t.Error("plaintext remains")
	}

	must(t, s.node.ApplyKeys(testKeyring(2, 1), false))
	current := s.backup(store)
	wantBackup(t, open(t, store, s.node.BackupKeyring()), old.ID, s.mail)
	wantBackup(t, open(t, store, testKeyring(1)), old.ID, s.mail)
	if !restore(t, store, testKeyring(2), current.ID, repository.RestoreOptions{}, s.mail).node.Encryption().On {
		t.Error("the restored directory is not encrypted")
	}

	_, err = open(t, store, testKeyring(2)).OpenBackup(t.Context(), old.ID)
	wantError(t, err, mail.Denied, "is encrypted with key "+old.Key+", but the file provides only "+current.Key)
	_, err = open(t, store, atrest.Keyring{}).OpenBackup(t.Context(), "")
	wantError(t, err, mail.Denied, "no key is configured")
	if result := verify(t, open(t, store, testKeyring(2))); result.OK() || len(result.Problems) > 0 || result.Backups[0].OK() || !result.Backups[1].OK() {
		t.Errorf("%+v", result)
	}
}

func TestRestoredClusterContinuesTheRepository(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(3, 1000)
	s.backup(store)
	last := s.backup(store)
	heir := restore(t, store, s.keyring, "", repository.RestoreOptions{}, s.mail)
	heir.add(1, 1000)
	wantWarning(t, heir.backup(store).Warnings, "another cluster")
	newest := heir.backup(store)
	r := open(t, store, s.keyring)
	wantBackup(t, r, newest.ID, heir.mail)
	_, err := r.Find(t.Context(), "latest")
	wantError(t, err, mail.Invalid, newest.ID+"  cluster "+newest.Cluster+" (restored from "+last.Cluster+")")

	own := keepLast(1)
	own.Cluster = newest.Cluster
	if result := prune(t, r, own); len(result.Kept) != 3 {
		t.Errorf("%+v", result)
	}
	if result := prune(t, r, keepLast(1)); !slices.Equal(result.Kept, []repository.Backup{last.Backup, newest.Backup}) {
		t.Errorf("%+v", result)
	}
}
