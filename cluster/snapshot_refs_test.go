package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/install"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
)

// emptyLog is a Raft log that has lost all chunks.
type emptyLog struct{}

func (emptyLog) Chunk(body.LogPos) ([]byte, error) { return nil, mail.Fail(mail.NotFound, "lost") }

func TestInstallSnapshotWithoutBodies(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	fx := newRefsFixture(t, atrest.Keyring{})
	stream := fx.stream(nil)

	t.Run("segments stay", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		before := f.node.retained.All()
		inState, _ := f.countChunks()
		f.must(f.install(stream))
		f.wantLeaderState()
		after := f.node.retained.All()
		if after[len(after)-1].MinIndex <= before[len(before)-1].MaxIndex {
			t.Error("no segment of the log was retained")
		}
		if !slices.ContainsFunc(before, func(s bodystore.Segment) bool { return !slices.Contains(after, s) }) {
			t.Errorf("a segment without mail is still retained: %v", after)
		}
		if now, inLog := f.countChunks(); now > inState+25 || inLog < 60 { // a segment has room for 25
			t.Errorf("%d chunks are in the state store (before: %d), and %d in segments", now, inState, inLog)
		}
		for _, s := range after { // finds the later chunks of large bodies by their index
			f.must(f.node.releaseSegment(s))
		}
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("uncommitted entries", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		applied := f.node.progress().applied
		f.node.logs.RequestSeal() // the segment with the newest mail then ends before the snapshot
		for index := applied + 1; index <= fx.at.Index+5; index++ {
			f.must(f.node.logs.StoreLog(&raft.Log{Index: index, Term: fx.at.Term, Data: make([]byte, 1000)}))
		}
		f.must(f.install(stream))
		if all := f.node.retained.All(); all[len(all)-1].MaxIndex > applied {
			t.Errorf("%+v is retained, but the last applied entry was %d", all[len(all)-1], applied)
		}
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("retained segments expire", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		f.must(f.install(stream))
		f.node.published.mirrors.Store(&mirrorCache{f.node.DirectoryVersion(), true})
		f.node.opts.MirrorLogAge = time.Nanosecond
		for range f.node.retained.All() {
			f.node.pruneRetained(false)
		}
		if all := f.node.retained.All(); len(all) > 0 {
			t.Errorf("%+v are still retained, with the plaintext of delivered mail", all)
		}
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("part of the bodies inline", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		f.setChunk(fx.firstNew, nil)
		f.must(f.install(fx.stream(func(src *dump.Source) {
			src.Omit = func(ref dump.ChunkRef) bool { return ref.Body < fx.lastOld && ref.N == 0 }
		})))
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("no hard links", func(t *testing.T) {
		disk := &unreadableFS{}
		f := fx.newFollower(t, func(d *crashfs.FS) vfs.FS { disk.FS = host.MemFS(d); return noRetentionFS{disk} })
		sealed, _ := f.node.logs.SealedSegments()
		disk.name.Store(segment.FileName(sealed[len(sealed)-1]))
		if err := f.install(stream); err == nil || !strings.Contains(err.Error(), "preserve the mail") {
			t.Errorf("with a read error in the log: %v", err)
		}
		disk.name.Store("")
		f.must(f.install(stream))
		f.wantLeaderState()
		f.closeAndVerify()
	})

	for name, omit := range map[string]func(dump.ChunkRef) bool{"with references": func(dump.ChunkRef) bool { return false }, "whole": nil} {
		t.Run("chunks that the leader has lost, "+name, func(t *testing.T) {
			f := fx.newFollower(t, nil)
			f.setChunk(fx.firstNew, body.EncodeInline(bytes.Repeat([]byte("?"), len(fx.bodies[fx.firstNew]))))
			f.must(f.install(fx.stream(func(src *dump.Source) { src.Log, src.Omit = emptyLog{}, omit })))
			rest := maps.Clone(fx.bodies)
			delete(rest, fx.firstNew)
			f.wantBodies(rest)
			if data, err := f.node.Spool().Bodies().ReadSmall(fx.firstNew, int64(len(fx.bodies[fx.firstNew]))); err == nil {
				t.Errorf("reading a lost chunk returned other data: %.20q", data)
			}
			f.wantNoOrphans()
			f.must(f.node.closeStores())
		})
	}

	t.Run("a chunk that the follower has lost", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		lost, err := fx.node.db.Get(body.ChunkKey(fx.firstNew, 0)) // a position in the leader's log
		f.must(err)
		f.setChunk(fx.firstNew, lost)
		f.must(f.install(stream))
		if _, err := f.node.Spool().Bodies().ReadSmall(fx.firstNew, int64(len(fx.bodies[fx.firstNew]))); mail.KindOf(err) != mail.Broken {
			t.Errorf("reading it returns %v", err)
		}
		f.must(f.node.closeStores())
	})

	t.Run("truncation planned before the old log is deleted", func(t *testing.T) {
		f := fx.newFollower(t, func(d *crashfs.FS) vfs.FS { return d })
		sealed, _ := f.node.logs.SealedSegments()
		f.must(f.install(stream))
		for _, s := range f.node.retained.All() { // a truncation then needs the segment's file in the log
			f.must(f.node.releaseSegment(s))
		}
		f.must(f.node.truncateSegments(slices.Collect(slices.Chunk(sealed, 1)), false, f.node.streams.currentEpoch()))
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("during a truncation", func(t *testing.T) {
		disk := &retainedHookFS{}
		f := fx.newFollower(t, func(d *crashfs.FS) vfs.FS { disk.FS = host.MemFS(d); return disk })
		sealed, _ := f.node.logs.SealedSegments()
		epoch, retained := f.node.streams.currentEpoch(), f.node.retained.All()
		installed := make(chan error, 1)
		disk.setHook(func(string) error { // the truncation has begun to retain a segment
			disk.hook.Store(nil)
			go func() { installed <- f.install(stream) }()
			if time.Sleep(200 * time.Millisecond); len(installed) > 0 {
				t.Error("the installation did not wait")
			}
			return nil
		})
		groups := slices.Collect(slices.Chunk(sealed, 1))
		if f.must(f.node.truncateSegments(groups[:2], false, epoch)); disk.hook.Load() != nil {
			t.Fatal("no segment was retained")
		}
		f.must(<-installed)
		f.must(f.node.truncateSegments(groups[2:], false, epoch)) // work that was planned before the installation
		for _, s := range retained {
			f.must(f.node.releaseSegment(s))
		}
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("free space", func(t *testing.T) {
		disk := &smallDiskFS{}
		disk.free.Store(16 << 20)
		f := fx.newFollower(t, func(d *crashfs.FS) vfs.FS { disk.FS = d; return disk })
		disk.free.Store(1<<20 + 2*uint64(len(stream))) // not enough for the end of the log
		if err := f.install(stream); mail.KindOf(err) != mail.Limit {
			t.Errorf("on a full disk: %v", err)
		}
		disk.free.Add(20 << 10)
		if err := f.install(fx.stream(func(src *dump.Source) { src.Omit = nil })); mail.KindOf(err) != mail.Limit {
			t.Errorf("with all bodies: %v", err)
		}
		f.must(f.install(stream))
		f.closeAndVerify()
	})

	t.Run("refused", func(t *testing.T) { testRefusedReferences(t, fx, stream) })
	t.Run("prefetched chunks", func(t *testing.T) { testPrefetchedChunks(t, fx) })
}

// noRetentionFS cannot link a log segment.
type noRetentionFS struct{ vfs.FS }

func (f noRetentionFS) Link(from, to string) error {
	if strings.HasSuffix(from, raftlog.Suffix) {
		return errors.ErrUnsupported
	}
	return f.FS.Link(from, to)
}

// smallDiskFS is a disk of 16 MiB with a given amount of free space.
type smallDiskFS struct {
	vfs.FS
	free atomic.Uint64 // compactions read it in the background
}

func (f *smallDiskFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 16 << 20, AvailBytes: f.free.Load()}, nil
}

// A held chunk that is missing or may be other mail fails the installation, and leaves the old state intact.
func testRefusedReferences(t *testing.T, fx *refsFixture, stream []byte) {
	setMarker := func(m prefetch.Marker) func(*refsFollower) {
		return func(f *refsFollower) { f.must(f.node.writeLocal(m.Write)) }
	}
	for _, c := range []struct {
		name, want string
		change     func(*refsFollower)
	}{
		{"missing", "does not hold", func(f *refsFollower) { f.setChunk(fx.firstNew, nil) }},
		{"another length", install.ErrForeignPrefetch.Error(), func(f *refsFollower) { f.setChunk(fx.firstNew, body.EncodeInline(make([]byte, 2000))) }},
		{"another history", install.ErrForeignPrefetch.Error(), setMarker(prefetch.Marker{Index: fx.at.Index, Term: fx.at.Term + 1})},
		{"a later term", install.ErrForeignPrefetch.Error(), setMarker(prefetch.Marker{Index: fx.at.Index + 1, Term: fx.at.Term + 1})},
		{"another checksum", "differs between", func(f *refsFollower) {
			pos, err := f.node.db.Get(body.ChunkKey(fx.lastOld, 0))
			f.must(err)
			pos[len(pos)-1] ^= 1
			f.setChunk(fx.lastOld, pos)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := fx.newFollower(t, nil)
			c.change(f)
			if err := f.install(stream); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			intact := maps.Clone(fx.oldBodies)
			delete(intact, fx.lastOld)
			f.wantBodies(intact)
			f.wantNoOrphans()
			_, kept, err := prefetch.Load(f.node.db)
			if foreign := c.want == install.ErrForeignPrefetch.Error(); kept == foreign || err != nil {
				t.Errorf("the prefetched chunks are kept: %v, %v", kept, err)
			}
			if !kept {
				f.must(errors.Join(f.prefetchAll(), f.install(stream)))
				f.wantLeaderState()
			}
			f.must(f.node.closeStores())
		})
	}
}

// Nothing that reads the whole state may see prefetched chunks, and they never outlast their history.
func testPrefetchedChunks(t *testing.T, fx *refsFixture) {
	plain := fx.open(t, fx.cloneBehind(), nil)
	wantBackup, _ := plain.backup()
	applied := plain.node.progress().applied
	wantHash := plain.closeAndVerify()

	t.Run("backup, listing and verify", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		if got, _ := f.backup(); !bytes.Equal(got, wantBackup) {
			t.Errorf("the backup has %d bytes instead of %d", len(got), len(wantBackup))
		}
		var err error
		state := f.node.db.Snapshot()
		listed, stored := slices.Collect(dump.Chunks(state, nil, &err)), slices.Collect(dump.StoredChunks(state, nil, &err))
		if f.must(errors.Join(err, state.Close())); len(stored)-len(listed) != 22 { // 20 messages, one large, and the staged body
			t.Errorf("%d of %d chunks are listed", len(listed), len(stored))
		}
		if f.closeAndVerify() != wantHash {
			t.Error("the hash has changed")
		}
	})

	t.Run("log replay", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		for index := applied + 1; index <= fx.at.Index; index++ {
			entry := new(raft.Log)
			f.must(errors.Join(fx.node.logs.GetLog(index, entry), f.node.logs.StoreLog(entry)))
			f.node.fsm.Apply(entry)
			if _, found, _ := prefetch.Load(f.node.db); found != (index < fx.at.Index) {
				t.Fatalf("after entry %d, the marker exists: %v", index, found)
			}
		}
		f.wantLeaderState()
		f.closeAndVerify()
	})

	t.Run("entry of another term", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		f.node.fsm.Apply(&raft.Log{Index: applied + 1, Term: fx.at.Term + 1, Type: raft.LogConfiguration})
		f.wantOnlyOldChunks()
	})

	t.Run("rescue", func(t *testing.T) {
		f := fx.newFollower(t, nil)
		_, err := f.node.rescue()
		f.must(err)
		f.wantOnlyOldChunks()
	})

	// If the record of the staged body is lost, that body is salvaged as a message.
	for damage, extra := range map[string]int{"": 0, "own/prefetch": 0, "0/applied": 0, "0/applied B/": 1} {
		t.Run("salvage "+damage, func(t *testing.T) {
			f := fx.newFollower(t, nil)
			f.must(f.node.closeStores())
			for prefix := range strings.FieldsSeq(damage) {
				damageMiddleOf(t, f.disk, prefix)
			}
			h, _ := fx.hostAndOptions(f.disk)
			res, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/new", Now: 1})
			if f.must(err); res.Messages != int64(len(fx.oldBodies)+extra) {
				t.Errorf("%d messages instead of %d: %+v", res.Messages, len(fx.oldBodies)+extra, res.Findings)
			}
			fx.verifyDisk(t, f.disk, "/new")
		})
	}
}

// wantOnlyOldChunks checks that the prefetched chunks are gone, and nothing else. It closes the follower.
func (f *refsFollower) wantOnlyOldChunks() {
	f.t.Helper()
	f.wantBodies(f.leader.oldBodies)
	if _, found, err := prefetch.Load(f.node.db); found || err != nil {
		f.t.Errorf("the marker is left, %v", err)
	}
	from, to := body.ChunkKeyRange()
	keys, err := kv.Keys(f.node.db, kv.Range{From: from, To: to}, kv.NoLimit)
	if want := len(f.leader.oldBodies) + 3; len(keys) != want || err != nil { // two are large, and one body is staged
		f.t.Errorf("%d chunks instead of %d, %v", len(keys), want, err)
	}
	f.must(f.node.closeStores())
}

// After a power cut at any file operation, the follower has its old state or the leader's, with all mail.
func TestPowerCutDuringInstallWithoutBodies(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	for name, keyring := range map[string]atrest.Keyring{"plain": {}, "encrypted": testKeyring(1)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fx := newRefsFixture(t, keyring)
			stream, recorder := fx.stream(nil), &crashRecorder{skip: 13}
			if !tier.Race {
				recorder.skip = tier.Pick(13, 3, 0)
			}
			f := fx.newFollower(t, recorder.wrap)
			recorder.record(true)
			f.must(f.install(stream))
			recorder.record(false)
			disks := recorder.disks
			f.wantLeaderState()
			newHash, oldHash := f.closeAndVerify(), fx.verifyDisk(t, fx.behind, "/data")
			if names := plaintextFiles(f.disk); name == "encrypted" && len(names) > 0 {
				t.Errorf("plaintext in %v", names)
			}
			seen := map[string]int{}
			for i := range disks {
				hash := fx.verifyDisk(t, disks[i], "/data")
				if hash != oldHash && hash != newHash {
					t.Fatalf("cut %d: neither the old state nor the new one", i)
				}
				f := fx.open(t, disks[i], nil)
				installed := f.node.progress().applied == fx.at.Index
				if seen[fmt.Sprintf("replaced before the start: %v, after it: %v", hash == newHash, installed)]++; !installed {
					f.wantBodies(fx.oldBodies)
					f.wantNoOrphans()
					f.must(f.install(stream)) // the prefetched chunks are still there
				}
				f.wantLeaderState()
				if f.closeAndVerify() != newHash {
					t.Errorf("cut %d: the installed state is not durable", i)
				}
			}
			if t.Log(len(disks), seen); len(seen) != 3 {
				t.Errorf("the cuts have left only %v", seen)
			}
		})
	}
}
