package snapshots

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"bsmtpd/cluster/dump"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// folder is a disk with an empty folder for snapshots.
func folder(t *testing.T) host.FS {
	t.Helper()
	files := host.MemFS(vfs.NewMem())
	if err := files.MkdirAll("/snapshots", 0o700); err != nil {
		t.Fatal(err)
	}
	return files
}

// stream is a copy of some rows of cluster c1.
func stream(t *testing.T) []byte {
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
	rows, err := dump.NewStream(dump.Source{Cluster: "c1", Node: "n1", Term: 1, Snapshot: db.Snapshot(), Live: db,
		CheckValid: func() error { return nil }, OnClose: func(bool) {}})
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	b, err := io.ReadAll(rows)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestTheNewestPromisesAreKept(t *testing.T) {
	s := In(folder(t), "/snapshots")
	for index := range uint64(5) {
		if err := s.Promise(Alone("n1", 10+index, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Promise(Alone("n1", 12, 1)); err == nil {
		t.Error("a promise that is older than the last was made")
	}
	metas, err := s.List()
	if err != nil || len(metas) != keepPromises || Covered(metas) != 14 || metas[1].Index != 13 {
		t.Errorf("%v are kept, %v", metas, err)
	}
	if _, _, err := s.Open(metas[0].ID); err == nil {
		t.Error("rows are sent, and nobody is here who has them")
	}
}

func TestRowsOfAnotherNodeAreKeptUntilTheyAreTakenIn(t *testing.T) {
	sent := stream(t)
	for _, c := range []struct {
		what    string
		cluster string
		refusal error // returned by Accept
		bytes   []byte
		kind    mail.Kind
		whole   int
	}{
		{"all of it", "c1", nil, sent, 0, 1},
		{"a part", "c1", nil, sent[:len(sent)/2], mail.Broken, 0},
		{"another cluster's", "c2", nil, sent, mail.Denied, 0},
		{"refused by the node", "c1", mail.Fail(mail.Conflict, "too old"), sent, mail.Conflict, 0},
	} {
		disk := folder(t)
		s := New(disk, disk, "/snapshots", Node{Cluster: c.cluster, Name: "n2", Accept: func(uint64) error { return c.refusal }})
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
			t.Errorf("%s: %v", c.what, err)
		}
		whole, files, err := s.Streams()
		if err != nil || whole != c.whole || files != c.whole {
			t.Errorf("%s: %d streams are whole and %d files are there, %v", c.what, whole, files, err)
		}
		if whole == 0 {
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
		if err := s.Abandon(); err != nil {
			t.Fatal(err)
		}
		if whole, files, _ := s.Streams(); whole+files > 0 {
			t.Errorf("%d streams and %d files are left", whole, files)
		}
	}
}
