package cluster

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// What a server has set aside is told for as long as it lies there, and is no
// reason not to start.
func TestVerifyTellsOfRowsThatWereSetAside(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	if _, err := w.mail("a body", "jansen"); err != nil {
		t.Fatal(err)
	}
	w.node.Close()
	h, o := w.options(false)
	look := func() datadir.Check {
		report, err := datadir.Verify(h, o.Dir, o.Node, atrest.Keyring{}, nil)
		if err != nil || !report.OK() || report.BlocksStart() {
			t.Fatalf("%+v, %v", report, err)
		}
		at := slices.IndexFunc(report.Checks, func(c datadir.Check) bool { return c.Name == "rows set aside" })
		if at < 0 {
			t.Fatalf("%+v", report.Checks)
		}
		return report.Checks[at]
	}
	if c := look(); c.Warning || c.FaultCount != 0 || c.Advice != "" {
		t.Errorf("nothing was set aside: %+v", c)
	}
	db, err := kv.Open("/data/state", kv.Options{FS: w.disk})
	if err != nil {
		t.Fatal(err)
	}
	tx := db.Begin()
	row := spool.DamagedRecord{At: 1_767_600_000_000_000, Reason: "message 42 in queue account/jansen is damaged", Value: []byte{0xff}}
	for _, key := range []string{"br/m/account/jansen\x00garbled", "br/q/account/devries"} {
		if err := tx.Set([]byte(key), kv.Encode(row)); err != nil {
			t.Fatal(err)
		}
	}
	for _, do := range []func() error{tx.Commit, db.Flush, db.Close} {
		if err := do(); err != nil {
			t.Fatal(err)
		}
	}
	c := look()
	if !c.Warning || c.FaultCount != 2 || c.Advice == "" || c.Faults[0] != "2026-01-05T08:00:00Z: "+row.Reason {
		t.Errorf("two rows were set aside: %+v", c)
	}
}

// What a stopped directory says of its rows is what the server said that wrote it.
func TestVerifyTellsTheHashOfTheRows(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	if _, err := w.mail("a body", "jansen"); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		then, err := machine.Load(w.node.Rows())
		if err != nil {
			t.Fatal(err)
		}
		want, err := machine.Hash(w.node.Spool())
		if err != nil {
			t.Fatal(err)
		}
		w.node.Close()
		h, o := w.options(false)
		report, err := datadir.Verify(h, o.Dir, o.Node, atrest.Keyring{}, nil)
		if err != nil || report.Applied < then.Applied() {
			t.Fatalf("rows up to %d of %d, %v", report.Applied, then.Applied(), err)
		}
		if report.Applied == then.Applied() {
			if report.Hash != hex.EncodeToString(want[:]) {
				t.Errorf("%d rows, hash %s instead of %x", len(report.Checks), report.Hash, want)
			}
			return
		}
		w.start(false) // a server tells the others of itself whenever it likes
	}
	t.Fatal("the server never rests")
}

// The form before this one only lacks what this build may add.
func TestADirectoryOfAnotherFormIsRefused(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	if err := w.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, o := w.options(false)
	for format, want := range map[int]string{0: "has format 1, but this build reads format 7", datadir.NewestFormat + 1: "has format 9"} {
		id, _, err := datadir.LoadIdentity(h, "/data", "n1", false)
		if err != nil {
			t.Fatal(err)
		}
		id.Format, id.Protocol = format, 0
		if err := datadir.WriteIdentity(h, "/data", id); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(h, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("format %d: %v", format, err)
		}
		id.Format = datadir.OldestFormat
		if err := datadir.WriteIdentity(h, "/data", id); err != nil {
			t.Fatal(err)
		}
	}
	w.start(false)
	if id, _, err := datadir.LoadIdentity(h, "/data", "n1", false); err != nil || id.Format != datadir.Format {
		t.Errorf("a directory of format %d became %+v, %v", datadir.OldestFormat, id, err)
	}
}
