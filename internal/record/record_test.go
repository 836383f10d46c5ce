package record

import (
	"strings"
	"testing"

	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func declare(prefix, layout string) *Kind {
	return OfAccount(prefix, layout, "notes", 1, Deleted, Frozen, Restored, Reported)
}

func newTx(t *testing.T, keys ...string) kv.Tx {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	tx := kv.NewOverlay(db.Begin())
	for _, key := range keys {
		tx.Set([]byte(key), nil)
	}
	return tx
}

func wantKeys(t *testing.T, r kv.Reader, want string) {
	t.Helper()
	var got []string
	var err error
	for key := range r.Scan([]byte{0}, []byte{0xff}, &err) {
		got = append(got, string(key))
	}
	if strings.Join(got, " ") != want || err != nil {
		t.Errorf("the keys are %q (%v), want %q", got, err, want)
	}
}

func TestCheckRejectsIncompleteAndImpossibleDeclarations(t *testing.T) {
	if err := declare("N/", "<login>\x00<id>").Check(); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*Kind){
		"no name":                 func(k *Kind) { k.Name = "" },
		"no version":              func(k *Kind) { k.Since = 0 },
		"no removal":              func(k *Kind) { k.Removal = 0 },
		"no move":                 func(k *Kind) { k.Move = 0 },
		"no restore":              func(k *Kind) { k.Restore = 0 },
		"no damage":               func(k *Kind) { k.Damage = Damage{} },
		"no separator":            func(k *Kind) { k.Layout = "<login><id>" },
		"deleted without a login": func(k *Kind) { k.Layout, k.Move = "<id>", Copied },
		"frozen with two slashes": func(k *Kind) { k.Prefix = "N/a/" },
	} {
		k := declare("N/", "<login>\x00<id>")
		if change(k); k.Check() == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestKeysMustFitALayout(t *testing.T) {
	kinds := Kinds{declare("a/", "<login>"), declare("b/", "<login>\x00t<id>"), declare("c/", "<queue>\x00<id>"), declare("d", "")}
	for key, want := range map[string]bool{
		"a/anna": true, "a/anna/x": false, "a/anna\x00": false,
		"b/anna\x00t1": true, "b/\x00t1": true, "b/anna\x00u1": false, "b/anna": false,
		"c/account/anna\x001": true, "c/account/anna": false,
		"d": true, "d/": false, "e/": false,
	} {
		if err := kinds.CheckKeys(newTx(t, "a/", key)); (err == nil) != want {
			t.Errorf("%q: %v", key, err)
		}
	}
}

func TestDeleteAccountKeepsOtherLoginsAndKinds(t *testing.T) {
	kept := declare("c/", "<login>")
	kept.Removal = Survives
	tx := newTx(t, "a/ann", "a/anna", "b/ann/x", "b/anna/x", "c/ann")
	if err := (Kinds{declare("a/", "<login>"), declare("b/", "<login>/<domain>"), kept}).DeleteAccount(tx, "ann"); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, tx, "a/anna b/anna/x c/ann")
}
