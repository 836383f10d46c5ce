package cluster

import (
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// refsFixture is a leader, and the disk of a follower that has missed the end of its log. The follower is an earlier
// copy of the leader, which the tests open without Raft. It holds chunks in its state store, in retained segments, in
// sealed log segments and at the end of the log, and the first chunk of a staged body.
type refsFixture struct {
	*fixture
	keyring atrest.Keyring

	behind    *crashfs.FS
	oldBodies map[mail.ID]string // the follower's mail
	bodies    map[mail.ID]string // the leader's mail
	lastOld   mail.ID            // a message at the end of the follower's log
	firstNew  mail.ID            // a message that the follower has missed
	at        prefetch.Marker    // the leader's position
}

func newRefsFixture(t *testing.T, keyring atrest.Keyring) *refsFixture {
	fx := &refsFixture{fixture: &fixture{t: t, disk: crashfs.New()}, keyring: keyring, bodies: map[mail.ID]string{}}
	n, err := Open(fx.hostAndOptions(fx.disk))
	fx.must(err)
	t.Cleanup(func() { n.Close() })
	fx.node = n
	fx.must(n.WaitReady(t.Context()))
	fx.addAccount("jansen", 1<<30)
	ids := fx.add(2*trailingLogs, trailingLogs-4)
	fx.deliver(ids[:20]...) // the rest of their segment is copied out
	n.takeSnapshot()
	ids = append(ids, fx.add(30, 10)...)
	staged, err := propose[spool.StageResult](t.Context(), &n.proposer, spool.Stage{}, []byte(randomText(1, 500)))
	fx.must(err)
	fx.lastOld = fx.add(2, -1)[1]
	if len(n.retained.All()) == 0 {
		t.Fatal("no segment is retained")
	}
	fx.must(n.db.Flush())
	fx.behind, fx.oldBodies = fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}), maps.Clone(fx.bodies)

	emptied := n.retained.All()[0]
	fx.deliver(slices.DeleteFunc(slices.Clone(ids[20:]), func(id mail.ID) bool { return machine.LogIndexOf(id) > emptied.MaxIndex })...)
	fx.deliver(ids[len(ids)-3:]...)
	_, err = propose[spool.StageResult](t.Context(), &n.proposer, spool.Stage{Body: staged.Body, N: 1}, []byte(randomText(2, 500)))
	fx.must(err)
	fx.firstNew = fx.add(20, 5)[0]
	var last raft.Log
	fx.must(n.logs.GetLog(n.progress().applied, &last))
	fx.at = prefetch.Marker{Index: last.Index, Term: last.Term}
	return fx
}

func (fx *refsFixture) hostAndOptions(files vfs.FS) (host.Host, Options) {
	h, o := (&fixture{t: fx.t}).options(false)
	h.FS, h.Rand = host.MemFS(files), func(string) *rand.Rand { return rand.New(rand.NewPCG(randSeed.Add(1), 0)) }
	o.Keyring, o.OnFatal = fx.keyring, func(error) {}
	return h, o
}

// add stores n messages, of which number large has two chunks.
func (fx *refsFixture) add(n, large int) (ids []mail.ID) {
	for i := range n {
		text := "between us " + randomText(uint64(len(fx.bodies)*1000+i), 600)
		if i == large {
			text += strings.Repeat("x", spool.ChunkBytes)
		}
		got, err := fx.sendMail(text, "jansen")
		fx.must(err)
		fx.bodies[got.ID], ids = text, append(ids, got.ID)
	}
	return ids
}

func (fx *refsFixture) deliver(ids ...mail.ID) {
	fx.markDelivered(ids...)
	for _, id := range ids {
		delete(fx.bodies, id)
	}
}

// stream returns a snapshot of the leader in which all chunks are references.
func (fx *refsFixture) stream(change func(*dump.Source)) []byte {
	src, err := fx.node.streamSource(false)
	fx.must(err)
	if src.Omit = func(dump.ChunkRef) bool { return true }; change != nil {
		change(&src)
	}
	s, err := dump.NewStream(src)
	fx.must(err)
	b, err := io.ReadAll(s)
	fx.must(errors.Join(err, s.Close()))
	return b
}

// refsFollower is the follower of a refsFixture.
type refsFollower struct {
	*fixture
	leader *refsFixture
}

func (fx *refsFixture) cloneBehind() *crashfs.FS {
	return fx.behind.CrashClone(vfs.CrashCloneCfg{})
}

// open opens the stores of a follower as a start does. files is a wrapper around disk, or nil.
func (fx *refsFixture) open(t *testing.T, disk *crashfs.FS, files vfs.FS) *refsFollower {
	t.Helper()
	f := &refsFollower{fixture: &fixture{t: t, disk: disk}, leader: fx}
	if files == nil {
		files = disk
	}
	h, o := fx.hostAndOptions(files)
	o.Listen = "follower.invalid:1" // not opened
	id, _, err := datadir.LoadIdentity(h, o.Dir, o.Node, false)
	f.must(err)
	f.node = newNode(h, o.withDefaults(), id)
	f.must(f.node.openStores())
	return f
}

// newFollower returns a follower that has fetched all chunks that it lacks. wrap may be nil.
func (fx *refsFixture) newFollower(t *testing.T, wrap func(*crashfs.FS) vfs.FS) *refsFollower {
	t.Helper()
	disk := fx.cloneBehind()
	var files vfs.FS
	if wrap != nil {
		files = wrap(disk)
	}
	f := fx.open(t, disk, files)
	var last raft.Log
	f.must(f.node.logs.GetLog(f.node.progress().applied, &last))
	f.node.logGuard.applied.advance(logPosition{last.Index, last.Term})
	f.must(errors.Join(f.node.logGuard.applied.file.Sync(), f.prefetchAll(), f.node.db.Flush()))
	return f
}

func (f *refsFollower) prefetchAll() error {
	src, err := f.leader.node.streamSource(false)
	f.must(err)
	defer src.OnClose(false)
	defer src.Snapshot.Close()
	return f.node.writeLocal(func(tx kv.Tx) (err error) {
		for ref := range dump.Chunks(src.Snapshot, nil, &err) {
			if held, _ := tx.Get(ref.Key()); held == nil {
				data, err := src.ReadChunk(ref)
				f.must(errors.Join(err, tx.Set(ref.Key(), body.EncodeInline(data))))
			}
		}
		return errors.Join(err, f.leader.at.Write(tx))
	})
}

// setChunk overwrites the first chunk of a message, or deletes it if value is nil.
func (f *refsFollower) setChunk(id mail.ID, value []byte) {
	m, _, err := f.leader.node.Spool().Message("account/jansen", id)
	f.must(errors.Join(err, f.node.writeLocal(func(tx kv.Tx) error {
		if value == nil {
			return tx.Delete(body.ChunkKey(m.Body, 0))
		}
		return tx.Set(body.ChunkKey(m.Body, 0), value)
	})))
}

// install does what Raft does with a snapshot.
func (f *refsFollower) install(stream []byte) error {
	at := f.leader.at
	if err := f.receiveSnapshot(at.Index, at.Term, stream); err != nil {
		return err
	}
	_, r, err := f.node.snaps.Open(snapshots.ID(at.Index, at.Term))
	f.must(err)
	if err := errors.Join(f.node.fsm.Restore(r), r.Close()); err != nil {
		return err
	}
	return f.node.dropOldLog()
}

// wantLeaderState checks that the follower has exactly the leader's state, and no unused retained file.
func (f *refsFollower) wantLeaderState() {
	f.t.Helper()
	if f.wantBodies(f.leader.bodies); hashOf(f.t, f.node.Spool()) != hashOf(f.t, f.leader.node.Spool()) {
		f.t.Error("the state differs from the leader's")
	}
	if _, found, err := prefetch.Load(f.node.db); found || err != nil {
		f.t.Errorf("the marker is left, %v", err)
	}
	f.wantNoOrphans()
}

func (f *refsFollower) wantNoOrphans() {
	f.t.Helper()
	names, err := f.disk.List("/data/" + datadir.RetainedDir)
	if files, _ := f.node.retained.Size(); err != nil || files != len(names) {
		f.t.Errorf("%d segments are retained, but there are %d files, %v", files, len(names), err)
	}
}

// verifyDisk checks a stopped node, and returns the hash of its state.
func (fx *refsFixture) verifyDisk(t *testing.T, disk *crashfs.FS, dir string) (hash string) {
	t.Helper()
	h, o := fx.hostAndOptions(disk)
	report, err := datadir.Verify(h, dir, o.Node, fx.keyring, nil)
	if err != nil || !report.OK() {
		t.Fatalf("verify finds %+v, %v", report, err)
	}
	return report.Hash
}

func (f *refsFollower) closeAndVerify() (hash string) {
	f.t.Helper()
	f.must(f.node.closeStores())
	return f.leader.verifyDisk(f.t, f.disk, "/data")
}
