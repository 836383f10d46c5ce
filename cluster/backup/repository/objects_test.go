package repository_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/objimport"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
)

// eachKindOfBackup runs a test with a repository and with a backup file. backUp makes a backup, and returns a
// restored server and the number of lost chunks.
func eachKindOfBackup(t *testing.T, test func(t *testing.T, s *server, backUp func() (*server, uint64, error))) {
	t.Run("repository", func(t *testing.T) {
		s := newServerWithObjects(t)
		test(t, s, func() (*server, uint64, error) {
			store := newStore()
			result, err := s.tryBackup(store)
			if err != nil {
				return nil, 0, err
			}
			disk, _, err := tryRestore(t, open(t, store, s.keyring), "", repository.RestoreOptions{})
			must(t, err)
			return startServer(t, disk, s.keyring, s.mail), uint64(result.LostChunks), nil
		})
	})
	t.Run("file", func(t *testing.T) {
		s := newServerWithObjects(t)
		test(t, s, func() (*server, uint64, error) {
			var file bytes.Buffer
			if _, err := s.node.Backup(t.Context(), &file); err != nil {
				return nil, 0, err
			}
			disk := crashfs.New()
			info, err := datadir.Restore(hostOf(disk), datadir.RestoreOptions{Dir: "/data", Node: "n1"}, &file)
			must(t, err)
			return startServer(t, disk, s.keyring, s.mail), info.LostChunks, nil
		})
	})
}

// wantLocalMail checks that the node can read all its mail without an object store, except the given messages.
func (s *server) wantLocalMail(lost ...mail.ID) {
	s.t.Helper()
	for id, want := range s.mail {
		if got, err := s.read(id); slices.Contains(lost, id) != (err != nil) || err == nil && got != want {
			s.t.Errorf("message %s has %d bytes, want %d; error %v", id, len(got), len(want), err)
		}
	}
}

func TestBackupOfRemoteMailIsSelfContained(t *testing.T) {
	eachKindOfBackup(t, func(t *testing.T, s *server, backUp func() (*server, uint64, error)) {
		s.add(1, 1000)
		s.addRemote(40, 1000)
		s.upload(s.chunksOf(s.add(1, 2*body.ChunkBytes+5)...)[1])
		s.add(1, 1000)
		s.addRemote(40, 1000)
		restored, lost, err := backUp()
		must(t, err)
		restored.wantLocalMail()
		if gets := s.objects.gets.Load(); lost != 0 || gets != 3 {
			t.Errorf("%d chunks are lost, and three packs took %d requests", lost, gets)
		}
		if found, err := kv.Any(restored.node.Spool().R, body.RemoteKeys()); found || err != nil {
			t.Errorf("the restored state has records of the object store: %v", err)
		}
	})
}

func TestBackupFailsUnlessDamageIsConfirmed(t *testing.T) {
	eachKindOfBackup(t, func(t *testing.T, s *server, backUp func() (*server, uint64, error)) {
		tiny := s.add(1, body.ChunkBytes+5)
		missing := s.upload(s.chunksOf(tiny...)...)
		ids, corrupt := s.addRemote(3, 1000)
		s.objects.before = func(_, name string) error {
			if name == corrupt {
				return errInjected
			}
			return nil
		}
		_, _, err := backUp()
		wantError(t, err, mail.Unavailable, "cannot read mail from the object store")

		objects := s.objects.memStore
		s.objects.memStore = newStore() // as with a wrong prefix
		_, _, err = backUp()
		wantError(t, err, mail.Unavailable, testMarker)

		s.objects.memStore, objects.before = objects, nil
		s.deleteObject(missing)
		s.objects.edit(corrupt, flipMiddle)
		restored, lost, err := backUp()
		if must(t, err); lost != 3 {
			t.Errorf("%d chunks are lost, want 3", lost)
		}
		restored.wantLocalMail(tiny[0], ids[1])
	})
}

func TestBackupFollowsChunksThatMoveMeanwhile(t *testing.T) {
	eachKindOfBackup(t, func(t *testing.T, s *server, backUp func() (*server, uint64, error)) {
		ids, object := s.addRemote(2, 1000)
		var once sync.Once
		s.objects.before = func(op, name string) error {
			if op == "get" && name == object {
				once.Do(func() {
					chunks := s.chunksOf(ids...)
					s.upload(chunks[0])
					_, err := command.Propose(t.Context(), s.node, body.RecallChunks{Chunks: []body.ChunkData{{ChunkID: chunks[1], Data: s.chunk(chunks[1])}}})
					must(t, err)
					s.deleteObject(object)
				})
			}
			return nil
		}
		restored, _, err := backUp()
		must(t, err)
		restored.wantLocalMail()
	})
}

func TestBackupOnALaggingNodeFindsRewrittenChunks(t *testing.T) {
	s := newServerWithObjects(t)
	ids, object := s.addRemote(2, 1000)
	src, err := s.source().Snapshot(true)
	must(t, err)
	live, catchUp := &struct{ kv.Reader }{src.Snapshot}, src.Objects.CatchUp
	src.Objects.Live.R, src.Objects.CatchUp = live, func(ctx context.Context) error {
		live.Reader = src.Live
		return catchUp(ctx)
	}
	s.upload(s.chunksOf(ids...)...)
	s.deleteObject(object)
	stream, err := dump.NewStream(src)
	must(t, err)
	defer stream.Close()
	data, err := io.ReadAll(stream)
	if must(t, err); stream.Info().LostChunks != 0 || !bytes.Contains(data, []byte(s.mail[ids[1]])) {
		t.Errorf("the stream lacks the mail: %+v", stream.Info())
	}
}

// truncatedLog is a Raft log that no longer has any entry.
type truncatedLog struct{}

func (truncatedLog) Chunk(body.LogPos) ([]byte, error) {
	return nil, mail.Fail(mail.NotFound, "the log was truncated")
}

func TestBackupReadsAChunkThatWasUploadedAfterItsSnapshot(t *testing.T) {
	s := newServerWithObjects(t)
	ids := s.add(2, 1000)
	src, err := s.source().Snapshot(true)
	must(t, err)
	src.Log = truncatedLog{}
	s.upload(s.chunksOf(ids...)...)
	stream, err := dump.NewStream(src)
	must(t, err)
	defer stream.Close()
	data, err := io.ReadAll(stream)
	if must(t, err); stream.Info().LostChunks != 0 || !bytes.Contains(data, []byte(s.mail[ids[1]])) {
		t.Errorf("the stream lacks the mail: %+v", stream.Info())
	}
}

func TestIncrementalBackupReadsNoObjectForOldMail(t *testing.T) {
	s, store := newServerWithObjects(t), newStore()
	ids := s.add(12, 1000)
	s.backup(store)
	s.upload(s.chunksOf(ids...)...)
	s.purge(ids[2:]...)
	s.objects.before = func(_, _ string) error { return errInjected }
	s.backup(store) // finds the repository's pack mostly dead, so the next backup rewrites it
	before := len(store.names("packs/"))
	s.backup(store)
	if wantBackup(t, open(t, store, s.keyring), "", s.mail); len(store.names("packs/")) == before {
		t.Error("the mostly dead pack was not rewritten")
	}
}

func TestSnapshotWithRemoteMailIsNotRestored(t *testing.T) {
	s := newServerWithObjects(t)
	s.addRemote(1, 1000)
	src, err := s.source().Snapshot(true)
	must(t, err)
	src.Objects = nil
	stream, err := dump.NewStream(src)
	must(t, err)
	defer stream.Close()
	_, err = datadir.Restore(hostOf(vfs.NewMem()), datadir.RestoreOptions{Dir: "/data", Node: "n1"}, stream)
	wantError(t, err, mail.Denied, "refers to an object store")
}

// objectsCheck verifies a data directory, and returns the check of the objects and whether all others passed.
func objectsCheck(t *testing.T, disk *crashfs.FS, objects *testObjects) (objectCheck datadir.Check, othersOK bool) {
	t.Helper()
	report, err := datadir.VerifyWith(t.Context(), hostOf(disk), "/data", "n1", atrest.Keyring{}, datadir.VerifyOptions{
		Objects: func(body.ObjectStore) (objscan.Objects, error) {
			if objects == nil {
				return objscan.Objects{}, errors.New("there are no settings")
			}
			return objscan.Objects{Store: objects.Store, Check: objects.Check}, nil
		}})
	must(t, err)
	last := len(report.Checks) - 1
	objectCheck, report.Checks = report.Checks[last], report.Checks[:last]
	return objectCheck, report.OK()
}

func TestOfflineVerificationOfObjects(t *testing.T) {
	s := newServerWithObjects(t)
	ids, object := s.addRemote(3, 1000)
	must(t, s.node.Close())
	want := func(objects *testObjects, ok bool, text string) {
		t.Helper()
		c, othersOK := objectsCheck(t, s.disk, objects)
		if !othersOK || c.OK != ok || !strings.Contains(c.Summary+c.Advice+strings.Join(c.Faults, ""), text) {
			t.Errorf("got %+v and %v, want %q", c, othersOK, text)
		}
	}
	want(s.objects, true, "1 objects read")
	want(nil, true, "not read, because there are no settings")
	want(newObjects(), false, "does not mean that mail is lost")
	s.objects.edit(object, flipMiddle)
	want(s.objects, false, "message "+ids[1].String())
}

// importInto returns the options for a restore into an object store. The summary of a body is its first bytes.
func importInto(t *testing.T, objects *testObjects) repository.RestoreOptions {
	target := objimport.Target{Store: objects.memStore, Rand: host.RandReader(newRand("")), Claim: objects.claim,
		Release:   func(ctx context.Context) error { return objects.Delete(ctx, testMarker) },
		Summarize: func(r io.Reader, _ bool) ([]byte, error) { return io.ReadAll(io.LimitReader(r, 50)) }}
	return repository.RestoreOptions{Bodies: target.Importer(t.Context())}
}

func TestRestoreIntoAnObjectStore(t *testing.T) {
	s, store, objects := newServerWithObjects(t), newStore(), newObjects()
	s.addRemote(3, 1000)
	s.add(1, 2*body.ChunkBytes+5)
	lost, missing := s.addRemote(1, 1000)
	s.deleteObject(missing)
	s.backup(store)
	repo, before := open(t, store, s.keyring), s.objects.clone()

	_, _, err := tryRestore(t, repo, "", importInto(t, s.objects))
	if err == nil || !slices.Equal(s.objects.names(""), before.names("")) {
		t.Fatalf("a restore into the live prefix returned %v, and left %q", err, s.objects.names(""))
	}
	objects.after = func(op, name string) error {
		if op == "put" && name != testMarker {
			return errInjected
		}
		return nil
	}
	if _, _, err := tryRestore(t, repo, "", importInto(t, objects)); err == nil || len(objects.names("")) > 0 {
		t.Fatalf("a failed restore returned %v, and left %q", err, objects.names(""))
	}
	objects.after = nil
	disk, result, err := tryRestore(t, repo, "", importInto(t, objects))
	if must(t, err); len(result.Messages) != 1 || result.Messages[0].ID != lost[0] {
		t.Errorf("lost messages: %v, want %v", result.Messages, lost)
	}

	restored := startServerWith(t, disk, s.keyring, s.mail, objects)
	restored.purge(lost...)
	for id, data := range restored.mail {
		if summary, err := restored.node.Spool().Bodies().Summary(restored.chunksOf(id)[0].Body); string(summary) != data[:50] || err != nil {
			t.Errorf("message %s has the summary %q, %v", id, summary, err)
		}
	}
	if totals := restored.totals(); totals.Chunks != 6 || totals.Packs != 1 {
		t.Errorf("totals: %+v", totals)
	}
	restored.addRemote(1, 1000)
	second := newStore()
	restored.backup(second)
	wantBackup(t, open(t, second, s.keyring), "", restored.mail)
	must(t, restored.node.Close())
	if c, othersOK := objectsCheck(t, disk, objects); !c.OK || !othersOK {
		t.Errorf("verification: %+v, %v", c, othersOK)
	}
}

// smallDisk is a file system with little free space.
type smallDisk struct {
	host.FS
	free uint64
}

func (d smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free, TotalBytes: 1 << 30}, nil
}

func TestRestoreChecksTheDiskSpaceFirst(t *testing.T) {
	s, store := newServer(t, atrest.Keyring{}), newStore()
	s.add(1, 100_000)
	s.backup(store)
	b, err := open(t, store, s.keyring).OpenBackup(t.Context(), "")
	must(t, err)
	h, o := hostOf(vfs.NewMem()), importInto(t, newObjects())
	h.FS, o.Dir, o.Node = smallDisk{h.FS, 90_000}, "/data", "n1"
	_, err = b.Restore(t.Context(), h, repository.RestoreOptions{Dir: o.Dir, Node: o.Node})
	wantError(t, err, mail.LowSpace, "--objects")
	_, err = b.Restore(t.Context(), h, o)
	must(t, err)
}
