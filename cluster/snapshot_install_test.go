package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// receiveSnapshot writes a stream to the node's snapshot sink, as Raft does.
func (fx *fixture) receiveSnapshot(index, term uint64, parts ...[]byte) error {
	fx.t.Helper()
	sink, err := fx.node.snaps.Create(1, index, term, raft.Configuration{}, 1, nil)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if _, err := sink.Write(p); err != nil {
			sink.Cancel()
			return err
		}
	}
	if err := sink.Close(); err != nil {
		sink.Cancel()
		return err
	}
	return nil
}

func (fx *fixture) snapshotFiles() string {
	fx.t.Helper()
	names, err := fx.disk.List("/data/" + datadir.SnapshotDir)
	if err != nil {
		fx.t.Fatal(err)
	}
	return fmt.Sprint(names)
}

// A corrupt, foreign or unsupported snapshot is rejected and leaves no files behind.
func TestInvalidSnapshotIsRejected(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	for n := range 20 {
		if _, err := fx.sendMail(testBody(n, 500), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	_, stream := fx.readStream()
	altered := bytes.Clone(stream)
	altered[len(altered)/2] ^= 1
	head := dump.Header{Format: dump.Format, DataFormat: dump.DataFormat, Cluster: "another", Node: "n7", Applied: 1000}
	newer := dump.Header{Format: dump.Format, DataFormat: dump.DataFormat + 100, Cluster: fx.node.identity.Cluster}
	before := fx.snapshotFiles()
	half := len(stream) / 2
	for _, c := range []struct {
		name  string
		kind  mail.Kind
		parts [][]byte
	}{
		{"a byte is altered", mail.Broken, [][]byte{altered}},
		{"a half", mail.Broken, [][]byte{stream[:half]}},
		{"the other half", mail.Broken, [][]byte{stream[half:]}},
		{"ten bytes", mail.Broken, [][]byte{stream[:10]}},
		{"a mail message", mail.Broken, [][]byte{[]byte("From: jansen"), stream}},
		{"that of another cluster", mail.Denied, [][]byte{head.Encode()}},
		{"that of a newer build", mail.Denied, [][]byte{newer.Encode()}},
	} {
		if err := fx.receiveSnapshot(1000, 9, c.parts...); mail.KindOf(err) != c.kind {
			t.Errorf("%s: %v", c.name, err)
		}
		if after := fx.snapshotFiles(); after != before {
			t.Errorf("%s: %s are left", c.name, after)
		}
	}
	// A valid stream is accepted even if it arrives one byte at a time.
	var bits [][]byte
	for i := range stream {
		bits = append(bits, stream[i:i+1])
	}
	if err := fx.receiveSnapshot(1000, 9, bits...); err != nil {
		t.Errorf("byte by byte: %v", err)
	}
	_, r, err := fx.node.snaps.Open(snapshots.ID(1000, 9))
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(r)
	if err != nil || !bytes.Equal(got, stream) {
		t.Errorf("%d bytes are kept of %d, %v", len(got), len(stream), err)
	}
	r.Close()
	if metas, err := fx.node.snaps.List(); err != nil || snapshots.LastIndex(metas) == 1000 {
		t.Errorf("rows that are not taken in are promised: %v, %v", metas, err)
	}
}

// Raft deletes the log after installing a snapshot. A snapshot whose entries the follower already has must not
// erase later acknowledged entries.
func TestRedundantSnapshotKeepsLog(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		defer func() { p.node.Close() }()
		bodies := p.addRandomMail(rand.New(rand.NewPCG(1, 2)), 40)
		f := p.newFollower("n2")
		defer func() { f.node.Close() }()
		p.addNonvoter("n2")
		for range 8 { // so that the last entries are not configuration changes
			if _, err := p.sendMail("x", "jansen"); err != nil {
				t.Fatal(err)
			}
		}
		f.wantSameState(p, bodies)
		last, err := f.node.logs.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		firstIndex, index := f.firstIndex(), last-3
		var l raft.Log
		if err := f.node.logs.WAL.GetLog(index, &l); err != nil {
			t.Fatal(err)
		}
		stream, err := p.node.openStream()
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		conf := p.node.raft.GetConfiguration()
		if err := conf.Error(); err != nil {
			t.Fatal(err)
		}
		var resp raft.InstallSnapshotResponse
		req := raft.InstallSnapshotRequest{ProtocolVersion: 3, ID: []byte("n1"), Addr: []byte("n1"), SnapshotVersion: 1, Term: l.Term,
			LastLogIndex: index, LastLogTerm: l.Term, Size: stream.Size(), Configuration: raft.EncodeConfiguration(conf.Configuration()), ConfigurationIndex: conf.Index()}
		if err := p.leaderTrans.InstallSnapshot("n2", "n2", &req, &resp, stream); err != nil || !resp.Success {
			t.Fatal(resp, err)
		}
		if now, err := f.node.logs.LastIndex(); err != nil || now != last || f.firstIndex() != firstIndex {
			t.Errorf("the log has the entries %d to %d, and had %d to %d, %v", f.firstIndex(), now, firstIndex, last, err)
		}
		if o, err := datadir.LoadOrigin(f.node.db); err != nil || o.ID != "" {
			t.Errorf("the rows were exchanged: %+v, %v", o, err)
		}
		maps.Copy(bodies, p.addRandomMail(rand.New(rand.NewPCG(3, 4)), 20))
		f.wantSameState(p, bodies)
		f.crash(3)
		f.join(p)
		f.wantSameState(p, bodies)
	})
}

func TestAStreamThatIsTooOldIsRefused(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	for n := range 3 * trailingLogs {
		if _, err := fx.sendMail(testBody(n, 1000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	fx.node.takeSnapshot()
	_, stream := fx.readStream()
	if err := fx.receiveSnapshot(fx.firstIndex()-5, 1, stream); mail.KindOf(err) != mail.Conflict {
		t.Errorf("entries that were cut off: %v", err)
	}
	if err := fx.node.snaps.SaveMeta(&raft.SnapshotMeta{ID: snapshots.ID(3, 1), Index: 3, Term: 1}); err == nil {
		t.Error("a promise that is older than the last was made")
	}
}

// The disk has too little space for the snapshot in addition to the current state.
func TestSnapshotIsRejectedWithoutFreeSpace(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	fx.node.Close()
	h, o := fx.options(false)
	h.FS = smallFS{h.FS}
	n, err := fx.openNode(h, o)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	fx.node = n
	head := dump.Header{Format: dump.Format, DataFormat: dump.DataFormat, Cluster: n.identity.Cluster, Node: "n7", Applied: 1000, Bytes: 100 << 20}
	if err := fx.receiveSnapshot(1000, 9, head.Encode()); mail.KindOf(err) != mail.Limit {
		t.Error(err)
	}
}

type smallFS struct{ host.FS }

func (smallFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 200 << 20, TotalBytes: 1 << 30, UsedBytes: 800 << 20}, nil
}

// readFunc is a reader that calls the function on every Read and returns its error.
type readFunc func() error

func (f readFunc) Read([]byte) (int, error) { return 0, f() }

// A backup started during an installation would read a database snapshot that the replacement silently invalidates.
func TestNoBackupDuringSnapshotInstall(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	_, stream := fx.readStream()
	if err := fx.receiveSnapshot(1000, 9, stream); err != nil {
		t.Fatal(err)
	}
	var backupErr error
	err := (&fsm{node: fx.node}).Restore(io.NopCloser(readFunc(func() error {
		_, backupErr = fx.node.Backup(t.Context(), io.Discard)
		return io.ErrUnexpectedEOF
	})))
	if err == nil || mail.KindOf(backupErr) != mail.Unavailable {
		t.Errorf("the stream ends with %v, the backup with %v", err, backupErr)
	}
	if _, err := fx.node.Backup(t.Context(), io.Discard); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// noMetadataFS fails to create the metadata file of a snapshot.
type noMetadataFS struct{ host.FS }

func (f noMetadataFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if path.Base(path.Dir(name)) == datadir.SnapshotDir && strings.Contains(name, ".json") {
		return nil, syscall.EIO
	}
	return f.FS.Create(name, c)
}

// The next start deletes the log that the snapshot has replaced. Without the snapshot's metadata, Raft would then
// consider the node empty, and vote for a candidate that lacks entries which this node has acknowledged.
func TestSnapshotInstallResumesAfterItsMetadataWasNotSaved(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		p := newPair(t)
		bodies := p.addRandomMail(rand.New(rand.NewPCG(3, 4)), 12)
		for p.firstIndex() == 1 {
			p.addSmallMail(12)
			p.truncateLog()
		}
		f := p.newFollower("n2")
		f.node.Close()
		f.fs = noMetadataFS{host.MemFS(f.disk)}
		f.join(p)
		p.addNonvoter("n2")
		if err := <-f.fatal; !errors.Is(err, syscall.EIO) {
			t.Fatal(err)
		}
		p.leaderTrans.Disconnect("n2")
		f.node.Close()

		h, o := f.options(false)
		o.Node = f.name
		n := f.openOffline(h, o)
		origin, originErr := datadir.LoadOrigin(n.db)
		metas, listErr := n.snaps.List()
		if err := errors.Join(originErr, listErr, n.closeStores()); err != nil {
			t.Fatal(err)
		}
		if origin.Index == 0 || snapshots.LastIndex(metas) != origin.Index {
			t.Errorf("the state is from the snapshot at entry %d, but Raft starts at entry %d", origin.Index, snapshots.LastIndex(metas))
		}
		f.fs = nil
		f.join(p)
		f.wantSameState(p, bodies)
	})
}
