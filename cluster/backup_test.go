package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// backup returns a backup of the node.
func (fx *fixture) backup() ([]byte, dump.Info) {
	fx.t.Helper()
	var b bytes.Buffer
	info, err := fx.node.Backup(fx.t.Context(), &b)
	if err != nil {
		fx.t.Fatal(err)
	}
	if info.Bytes != int64(b.Len()) || info.LostChunks != 0 {
		fx.t.Errorf("%+v; %d bytes were written", info, b.Len())
	}
	return b.Bytes(), info
}

// restoreFixture restores a backup to disk and starts a node on it.
func restoreFixture(t *testing.T, disk *crashfs.FS, backup []byte) *fixture {
	t.Helper()
	v := &fixture{t: t, disk: disk}
	h, _ := offlineOptions(disk, "/data", "n1")
	if _, err := datadir.Restore(h, datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1}, bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	v.wantVerified()
	v.start(false)
	return v
}

func (fx *fixture) wantVerified() {
	fx.t.Helper()
	h, o := offlineOptions(fx.disk, "/data", "n1")
	report, err := datadir.Verify(h, o.Dir, o.Node, atrest.Keyring{}, nil)
	if err != nil || !report.OK() || report.BlocksStart() {
		fx.t.Errorf("verify finds %+v, %v", report, err)
	}
}

func (fx *fixture) wantBodies(bodies map[mail.ID]string) {
	fx.t.Helper()
	for id, body := range bodies {
		if got := fx.readBody("account/jansen", id); got != body {
			fx.t.Errorf("body %s is %.20q", id, got)
		}
	}
}

// putMemberRecords writes dummy records under the keys of package membership.
func (fx *fixture) putMemberRecords() {
	fx.t.Helper()
	fx.node.stateLock <- struct{}{}
	defer func() { <-fx.node.stateLock }()
	tx := fx.node.db.Begin()
	for _, k := range []string{"n/a", "n/m/n2"} {
		if err := tx.Set([]byte(k), []byte("x")); err != nil {
			fx.t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) wantNoMembers() {
	fx.t.Helper()
	var err error
	for k := range fx.node.db.Scan([]byte("n/"), []byte("n0"), &err) {
		fx.t.Errorf("row %q is still there", k)
	}
	if err != nil {
		fx.t.Error(err)
	}
}

// A backup taken while mail arrives is a consistent copy of the spool, and restores to a working standalone node.
func TestABackupBecomesANewCluster(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	fx.addAccount("devries", 1<<30)
	rng := rand.New(rand.NewPCG(1, 2))
	bodies := fx.addRandomMail(rng, 40)
	fx.putMemberRecords()
	stop := make(chan struct{})
	var senders sync.WaitGroup
	senders.Go(func() {
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
				if _, err := fx.sendMail(testBody(n, 700), "jansen"); err != nil {
					t.Error(err)
				}
			}
		}
	})
	backup, info := fx.backup()
	close(stop)
	senders.Wait()
	want := backupHash(t, backup)
	old := fx.node.Identity().Cluster
	fx.node.Close()

	v := restoreFixture(t, crashfs.New(), backup)
	if v.hash() != want {
		t.Error("the rows are not those of the backup")
	}
	v.wantBodies(bodies)
	v.wantNoMembers()
	if v.node.Identity().Cluster == old {
		t.Error("it takes itself for the old cluster")
	}
	if applied := v.node.fsm.machine.Applied(); applied < info.Applied {
		t.Errorf("entry %d was applied, and the backup ends at %d", applied, info.Applied)
	}
	for cut := range uint64(3) {
		more := v.addRandomMail(rng, 30)
		for id, body := range more {
			if bodies[id] != "" {
				t.Errorf("message %s is there twice", id)
			}
			bodies[id] = body
		}
		v.crash(cut)
		v.wantVerified()
		v.start(false)
		v.wantBodies(bodies)
	}
	v.node.Close()
	v.wantVerified()
}

// backupHash returns fixture.hash of the records in a backup, without the member records.
func backupHash(t *testing.T, backup []byte) string {
	t.Helper()
	db, _, err := loadStream(t, backup)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx := db.Begin()
	for _, k := range []string{"n/a", "n/m/n2"} {
		if err := tx.Delete([]byte(k)); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	n := &Node{}
	n.db, n.bodies.store = db, &n.store
	return (&fixture{t: t, node: n}).hash()
}

func TestABackupThatIsNotWholeLeavesNothingBehind(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	if _, err := fx.sendMail(testBody(1, 400), "jansen"); err != nil {
		t.Fatal(err)
	}
	backup, _ := fx.backup()
	fx.node.Close()
	disk := vfs.NewMem()
	h, o := offlineOptions(disk, "/var/spool", "n1")
	disk.MkdirAll("/var", 0o755)
	opts := datadir.RestoreOptions{Dir: o.Dir, Node: "n1", Now: 1}
	wantRejected := func(what string, b []byte) {
		t.Helper()
		if _, err := datadir.Restore(h, opts, bytes.NewReader(b)); err == nil || !strings.Contains(err.Error(), "nothing was restored") {
			t.Errorf("%s: %v", what, err)
		}
		if names, err := disk.List("/var"); err != nil || len(names) > 0 {
			t.Errorf("%s: %v are left, %v", what, names, err)
		}
	}
	for at := 0; at < len(backup); at += 37 {
		b := bytes.Clone(backup)
		b[at] ^= 4
		wantRejected(fmt.Sprintf("byte %d is altered", at), b)
		wantRejected(fmt.Sprintf("%d bytes of %d", at, len(backup)), backup[:at])
	}
	wantRejected("a mail message", []byte("From: somebody\n\n"+strings.Repeat("x", 5000)))

	disk.MkdirAll("/var/spool", 0o755)
	host.WriteFile(disk, "/var/spool/photo.jpg", []byte("x"))
	if _, err := datadir.Restore(h, opts, bytes.NewReader(backup)); mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), "photo.jpg") {
		t.Errorf("a directory in use: %v", err)
	}
	if names, err := disk.List("/var/spool"); err != nil || len(names) != 1 {
		t.Errorf("%v are there, %v", names, err)
	}
}

// After a power cut at any point of a restore, the data directory is either complete, or unusable and can be
// restored again.
func TestAPowerCutWhileABackupIsRestored(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<30)
		fx.addAccount("devries", 1<<30)
		bodies := fx.addRandomMail(rand.New(rand.NewPCG(3, 4)), 10)
		backup, _ := fx.backup()
		fx.node.Close()
		for cut := int64(1); ; cut += 7 {
			disk := crashfs.New()
			var after *crashfs.FS
			count := &countingFS{FS: host.MemFS(disk)}
			count.setHook(cut, func() {
				after = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
			})
			h, _ := offlineOptions(disk, "/data", "n1")
			h.FS = count
			if _, err := datadir.Restore(h, datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1}, bytes.NewReader(backup)); err != nil {
				t.Fatal(err)
			}
			count.setHook(-1, nil)
			if after == nil {
				if cut < 30 {
					t.Errorf("only %d writes were seen", cut)
				}
				return
			}
			if _, err := after.Stat("/data/" + datadir.IdentityName); err == nil {
				v := &fixture{t: t, disk: after}
				v.start(false)
				v.wantBodies(bodies)
				v.node.Close()
				continue
			}
			if _, err := after.Stat("/data"); err == nil {
				if _, err := Open((&fixture{t: t, disk: after}).options(false)); mail.KindOf(err) != mail.Denied {
					t.Errorf("cut at %d: a start is answered with %v", cut, err)
				}
			}
			again := restoreFixture(t, after, backup)
			again.wantBodies(bodies)
			again.node.Close()
		}
	})
}

func TestABackupEndsWithItsReader(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	for n := range 50 {
		if _, err := fx.sendMail(testBody(n, 20_000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	pipe := errors.New("broken pipe")
	if _, err := fx.node.Backup(ctx, failingWriter{pipe, nil}); !errors.Is(err, pipe) {
		t.Error(err)
	}
	if _, err := fx.node.Backup(ctx, failingWriter{nil, cancel}); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if fx.node.streams.open != 0 {
		t.Errorf("%d streams are open", fx.node.streams.open)
	}
}

type failingWriter struct {
	err     error
	onWrite func()
}

func (f failingWriter) Write(p []byte) (int, error) {
	if f.onWrite != nil {
		f.onWrite()
	}
	return len(p), f.err
}

var _ io.Writer = failingWriter{}

// A rescued node keeps every entry in its log, including entries that were not known to be committed.
func TestRescuedNodeRunsStandalone(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPairWithTimeout(t, 10*time.Second) // long enough that the two voters never lose contact
		bodies := p.addRandomMail(rand.New(rand.NewPCG(5, 6)), 30)
		f := p.newFollower("n2")
		if err := p.node.raft.AddVoter("n2", "n2", 0, 10*time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		maps.Copy(bodies, p.addRandomMail(rand.New(rand.NewPCG(7, 8)), 30))
		f.wantSameState(p, nil)
		f.putMemberRecords()
		f.node.Close()
		p.node.Close()
		// Append an entry to n2's log without marking it as committed.
		h, o := f.options(false)
		o.Node = "n2"
		n := f.openOffline(h, o)
		last, err := n.logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		body := testBody(999, 800)
		c, err := machine.NewCommand(spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
			Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "r0@example.com"}}}}}, []byte(body))
		if err != nil {
			t.Fatal(err)
		}
		term, _ := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
		if err := errors.Join(n.logs.StoreLogs([]*raft.Log{{Index: last + 1, Term: term, Data: entryOf(machine.Header{At: n.Now()}, c)}}), n.closeStores()); err != nil {
			t.Fatal(err)
		}
		bodies[mail.NewID(last+1, 0)] = body
		host.WriteFile(f.disk, "/data/node.pem", []byte("x"))
		before := f.disk.CrashClone(vfs.CrashCloneCfg{})

		for cut := int64(1); ; cut += 8 {
			g := &fixture{t: t, disk: crashableCopy(t, before)}
			var after *crashfs.FS
			count := &countingFS{FS: host.MemFS(g.disk)}
			count.setHook(cut, func() {
				after = g.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
			})
			h, _ := offlineOptions(g.disk, "/data", "n2")
			h.FS = count
			done, err := Rescue(h, "/data", "n2", atrest.Keyring{})
			if err != nil {
				t.Fatal(err)
			}
			count.setHook(-1, nil)
			if done.Entry != last+1 || done.Tail == 0 {
				t.Errorf("%+v; the log ends at %d", done, last+1)
			}
			if after != nil {
				g.disk = after
				h.FS = host.MemFS(after)
				if _, err := Rescue(h, "/data", "n2", atrest.Keyring{}); err != nil {
					t.Fatalf("cut at %d: %v", cut, err)
				}
			}
			g.wantRunsStandalone(p.node.Identity().Cluster, bodies)
			if after == nil {
				break
			}
		}
	})
}

// crashableCopy copies the data directory to a new disk, on which a crash can lose only later writes.
func crashableCopy(t *testing.T, from *crashfs.FS) *crashfs.FS {
	t.Helper()
	to := crashfs.New()
	if ok, err := vfs.Clone(from, to, "/data", "/data", vfs.CloneSync); err != nil || !ok {
		t.Fatal(ok, err)
	}
	if err := host.SyncDir(to, "/"); err != nil {
		t.Fatal(err)
	}
	return to
}

// wantRunsStandalone starts n2 and checks that it becomes the leader without peers, has the given bodies, and keeps
// new mail across a crash.
func (fx *fixture) wantRunsStandalone(old string, bodies map[mail.ID]string) {
	fx.t.Helper()
	open := func() {
		h, o := fx.options(false)
		o.Node = "n2"
		n, err := Open(h, o)
		if err != nil {
			fx.t.Fatal(err)
		}
		fx.node = n
		ctx, cancel := context.WithTimeout(fx.t.Context(), time.Minute)
		defer cancel()
		if err := n.WaitReady(ctx); err != nil {
			fx.t.Fatal(err)
		}
	}
	open()
	fx.wantBodies(bodies)
	fx.wantNoMembers()
	if _, err := fx.disk.Stat("/data/node.pem"); err == nil {
		fx.t.Error("the certificate of the old cluster is still there")
	}
	got, err := fx.sendMail(testBody(5, 600), "jansen")
	if err != nil || got.ID == 0 {
		fx.t.Fatal(got, err)
	}
	fx.crash(1)
	open()
	fx.wantBodies(bodies)
	fx.wantBodies(map[mail.ID]string{got.ID: testBody(5, 600)})
	fx.node.Close()
}

// After installing a snapshot, a node's state can be ahead of its log. If that node is rescued, it must not skip
// new entries as already applied.
func TestANodeThatIsAheadOfItsLogIsRescued(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		bodies := p.addRandomMail(rand.New(rand.NewPCG(5, 6)), 40)
		backup, _ := p.backup()
		p.node.Close()
		disk := crashfs.New()
		h, _ := offlineOptions(disk, "/data", "n2")
		if _, err := datadir.Restore(h, datadir.RestoreOptions{Dir: "/data", Node: "n2", Now: 1}, bytes.NewReader(backup)); err != nil {
			t.Fatal(err)
		}
		// Simulate a snapshot whose index is a few entries before the state that was streamed.
		db, err := kv.Open("/data/state", kv.Options{FS: disk})
		if err != nil {
			t.Fatal(err)
		}
		from, err := datadir.LoadOrigin(db)
		if err != nil {
			t.Fatal(err)
		}
		from.Index -= 5
		from.ID = snapshots.ID(from.Index, from.Term)
		tx := db.Begin()
		if err := errors.Join(from.Write(tx), tx.Commit(), db.Flush(), db.Close()); err != nil {
			t.Fatal(err)
		}
		snaps := snapshots.NewOffline(host.MemFS(disk), "/data/snapshots")
		metas, err := snaps.List()
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(disk.Remove("/data/snapshots/"+metas[0].ID+".json"), snaps.SaveMeta(snapshots.SingleNodeMeta("n1", from.Index, from.Term))); err != nil {
			t.Fatal(err)
		}
		fx := &fixture{t: t, disk: disk}
		if _, err := Rescue(h, "/data", "n2", atrest.Keyring{}); err != nil {
			t.Fatal(err)
		}
		fx.wantRunsStandalone("", bodies)
	})
}

// A backup contains no key that gives access to the cluster. A restored cluster has its own CA and admits new
// nodes, even if the backup includes member records, as those of older builds do.
func TestABackupHoldsNoKeyOfTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		old := tc.leader()
		tc.addAccount(old, "jansen")
		var key []byte
		tc.eventually("an authority", func() (err error) {
			var ok bool
			if key, ok, err = old.Membership().Authority(); err == nil && !ok {
				err = errors.New("there is none")
			}
			return err
		})
		var now, before bytes.Buffer
		if _, err := old.Backup(t.Context(), &now); err != nil {
			t.Fatal(err)
		}
		stream, err := old.openStream()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(&before, stream); err != nil {
			t.Fatal(err)
		}
		stream.Close()
		if !bytes.Contains(before.Bytes(), key) || bytes.Contains(now.Bytes(), key) || bytes.Contains(now.Bytes(), []byte("PRIVATE KEY")) {
			t.Error("a backup holds the key of the cluster's authority, or a follower is not sent it")
		}
		for name, backup := range map[string][]byte{"without members": now.Bytes(), "with members": before.Bytes()} {
			next := newEmptyCluster(t, tc.net, "")
			first := &testNode{name: "r1", address: tc.freeAddress(), disk: crashfs.New()}
			h, o := next.options(first)
			if _, err := datadir.Restore(h, datadir.RestoreOptions{Dir: o.Dir, Node: first.name, Now: 1}, bytes.NewReader(backup)); err != nil {
				t.Fatal(name, err)
			}
			next.nodes[first.name] = first
			next.start(first)
			next.startNodes(1) // joins a second node
			if a, err := next.nodes["n1"].Directory().Account("jansen"); err != nil || a == nil {
				t.Errorf("%s: the new node does not know the account: %v", name, err)
			}
			if fresh, _, err := first.Membership().Authority(); err != nil || len(fresh) == 0 || bytes.Equal(fresh, key) {
				t.Errorf("%s: the restored cluster has the old one's authority (%v)", name, err)
			}
		}
	})
}

func entryOf(h machine.Header, c machine.Command) []byte {
	entry, _ := machine.EncodeEntry([]*machine.Command{&c})
	h.AppendTo(entry[:0])
	return entry
}
