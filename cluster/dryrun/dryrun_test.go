package dryrun

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func newRun(t *testing.T) (*Run, *kv.Store) {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	run, err := New(store, func() mail.Time { return 1e15 })
	if err != nil {
		t.Fatal(err)
	}
	return run, store
}

func putAccount(t *testing.T, run *Run, login mail.Login, aliases ...string) error {
	item := directory.PutAccount{Account: directory.Account{Login: login, Aliases: aliases}, IfVersion: directory.AnyVersion}
	results, err := command.Propose(t.Context(), run, directory.PutAccounts{Items: []directory.PutAccount{item}, By: "test"})
	if err != nil {
		return err
	}
	return results[0].Err()
}

func TestCommandsSeeEarlierOnesAndStoreNothing(t *testing.T) {
	run, store := newRun(t)
	if err := putAccount(t, run, "piet", "sales"); err != nil {
		t.Fatal(err)
	}
	if err := putAccount(t, run, "klaas", "sales"); mail.KindOf(err) != mail.Exists {
		t.Errorf("a taken alias: got %v", err)
	}
	if err := errors.Join(putAccount(t, run, "piet"), putAccount(t, run, "klaas", "sales")); err != nil {
		t.Errorf("a freed alias: got %v", err)
	}
	if key, _, err := store.Last(nil, []byte{0xff}); key != nil || err != nil {
		t.Errorf("the store has the key %q: %v", key, err)
	}
	var err error
	for rec := range (directory.Reader{R: run.State()}).Audit(0, &err) {
		t.Errorf("the dry run holds the audit record %+v", rec)
	}
}

func TestRunStopsAtItsMemoryLimit(t *testing.T) {
	run, _ := newRun(t)
	if err := putAccount(t, run, "piet"); err != nil {
		t.Fatal(err)
	}
	run.maxBytes = run.state.size
	if err := errors.Join(putAccount(t, run, "piet"), putAccount(t, run, "klaas")); err != nil {
		t.Fatalf("an unchanged account counts toward the limit: %v", err)
	}
	if err := putAccount(t, run, "anna"); !errors.Is(err, command.ErrDryRunTooLarge) || mail.KindOf(err) != mail.Limit {
		t.Errorf("got %v, want the limit", err)
	}
}
