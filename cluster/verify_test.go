package cluster

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// Verify warns about set-aside records for as long as they exist, but they do not prevent a start.
func TestVerifyReportsRecordsSetAside(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail("a body", "jansen"); err != nil {
		t.Fatal(err)
	}
	fx.node.Close()
	h, o := fx.options(false)
	verify := func() datadir.Check {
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
	if c := verify(); c.Warning || c.FaultCount != 0 || c.Advice != "" {
		t.Errorf("nothing was set aside: %+v", c)
	}
	db, err := kv.Open("/data/state", kv.Options{FS: fx.disk})
	if err != nil {
		t.Fatal(err)
	}
	tx := db.Begin()
	record := spool.DamagedRecord{At: 1_767_600_000_000_000, Reason: "message 42 in queue account/jansen is damaged", Value: []byte{0xff}}
	for _, key := range []string{"br/m/account/jansen\x00garbled", "br/q/account/devries"} {
		if err := tx.Set([]byte(key), kv.Encode(record)); err != nil {
			t.Fatal(err)
		}
	}
	for _, do := range []func() error{tx.Commit, db.Flush, db.Close} {
		if err := do(); err != nil {
			t.Fatal(err)
		}
	}
	c := verify()
	if !c.Warning || c.FaultCount != 2 || c.Advice == "" || c.Faults[0] != "2026-01-05T08:00:00Z: "+record.Reason {
		t.Errorf("two rows were set aside: %+v", c)
	}
}

// The hash that Verify computes offline equals the hash of the running node at the same entry.
func TestVerifyReportsStateHash(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail("a body", "jansen"); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		before, err := machine.Load(fx.node.StateStore())
		if err != nil {
			t.Fatal(err)
		}
		want, err := machine.Hash(fx.node.Spool())
		if err != nil {
			t.Fatal(err)
		}
		fx.node.Close()
		h, o := fx.options(false)
		report, err := datadir.Verify(h, o.Dir, o.Node, atrest.Keyring{}, nil)
		if err != nil || report.Applied < before.Applied() {
			t.Fatalf("rows up to %d of %d, %v", report.Applied, before.Applied(), err)
		}
		if report.Applied == before.Applied() {
			if report.Hash != hex.EncodeToString(want[:]) {
				t.Errorf("%d rows, hash %s instead of %x", len(report.Checks), report.Hash, want)
			}
			return
		}
		fx.start(false) // a background proposal added an entry; try again
	}
	t.Fatal("the server never rests")
}

// Formats outside the supported range are rejected. The oldest supported format lacks only later additions, and is
// upgraded at startup.
func TestUnsupportedDirectoryFormatIsRejected(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if err := fx.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, o := fx.options(false)
	for format, want := range map[int]string{0: "has format 1, but this build reads format 7", datadir.NewestFormat + 1: "has format 11"} {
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
	fx.start(false)
	if id, _, err := datadir.LoadIdentity(h, "/data", "n1", false); err != nil || id.Format != datadir.Format {
		t.Errorf("a directory of format %d became %+v, %v", datadir.OldestFormat, id, err)
	}
}
