package snapshots

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// newDisk returns an in-memory file system with an empty snapshot directory.
func newDisk(t *testing.T) host.FS {
	t.Helper()
	fsys := host.MemFS(vfs.NewMem())
	if err := fsys.MkdirAll("/snapshots", 0o700); err != nil {
		t.Fatal(err)
	}
	return fsys
}

// newStreamData returns a snapshot stream with 100 records from cluster c1.
func newStreamData(t *testing.T) []byte {
	t.Helper()
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx := db.Begin()
	for i := range 100 {
		if err := tx.Set(fmt.Appendf(nil, "x/%d", i), []byte("a row")); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	stream, err := dump.NewStream(dump.Source{Cluster: "c1", Node: "n1", Term: 1, Snapshot: db.Snapshot(), Live: db,
		CheckValid: func() error { return nil }, OnClose: func(bool) {}})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	b, err := io.ReadAll(stream)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestNewestSnapshotsAreKept(t *testing.T) {
	s := NewOffline(newDisk(t), "/snapshots")
	for index := range uint64(5) {
		if err := s.SaveMeta(SingleNodeMeta("n1", 10+index, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.SaveMeta(SingleNodeMeta("n1", 12, 1)); err == nil {
		t.Error("a promise that is older than the last was made")
	}
	metas, err := s.List()
	if err != nil || len(metas) != maxSnapshots || LastIndex(metas) != 14 || metas[1].Index != 13 {
		t.Errorf("%v are kept, %v", metas, err)
	}
	if _, _, err := s.Open(metas[0].ID); err == nil {
		t.Error("Open succeeded without a state source")
	}
}

func TestReceivedStreamIsKeptUntilInstalled(t *testing.T) {
	sent := newStreamData(t)
	for _, c := range []struct {
		name      string
		cluster   string
		acceptErr error // returned by Accept
		bytes     []byte
		kind      mail.Kind
		complete  int
	}{
		{"all of it", "c1", nil, sent, 0, 1},
		{"a part", "c1", nil, sent[:len(sent)/2], mail.Broken, 0},
		{"another cluster's", "c2", nil, sent, mail.Denied, 0},
		{"refused by the node", "c1", mail.Fail(mail.Conflict, "too old"), sent, mail.Conflict, 0},
	} {
		disk := newDisk(t)
		s := New(disk, disk, "/snapshots", Node{Cluster: c.cluster, Name: "n2", Accept: func(uint64) error { return c.acceptErr }})
		sink, err := s.Create(1, 7, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err = io.Copy(sink, bytes.NewReader(c.bytes)); err == nil {
			err = sink.Close()
		}
		if err != nil {
			sink.Cancel()
		}
		if c.kind == 0 && err != nil || c.kind != 0 && mail.KindOf(err) != c.kind {
			t.Errorf("%s: %v", c.name, err)
		}
		complete, total, err := s.CountStreams()
		if err != nil || complete != c.complete || total != c.complete {
			t.Errorf("%s: %d streams are whole and %d files are there, %v", c.name, complete, total, err)
		}
		if complete == 0 {
			continue
		}
		_, r, err := s.Open(ID(7, 1))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("%d bytes are kept of %d, %v", len(got), len(sent), err)
		}
		r.Close()
		if err := s.DiscardStreams(); err != nil {
			t.Fatal(err)
		}
		if complete, total, _ := s.CountStreams(); complete+total > 0 {
			t.Errorf("%d streams and %d files are left", complete, total)
		}
	}
}
