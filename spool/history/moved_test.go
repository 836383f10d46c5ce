package history

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestMovedAttemptsAreFoundByTheirOwnTime(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := kv.Open("/state", kv.Options{FS: vfs.NewMem()})
	check(err)
	defer store.Close()
	tx := store.Begin()
	defer tx.Discard()
	then := mail.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	w := Writer{Tx: tx, Now: then.Add(24 * time.Hour)}

	// Mail for another account arrives between the reservation of the ID and the import, and causes a summary.
	moved := AttemptID{ID: mail.NewID(100, 0)}
	for i := range uint64(summaryLag + 200) {
		if i != 99 {
			check(w.RecordArrival(mail.NewID(i+1, 0), &Attempt{Login: "other"}))
		}
	}
	check(w.writeSummary(mail.NewID(summaryLag+201, 0)))
	check(w.Import("jansen", moved, w.Now, Moved{Attempt: encodeAttempt(&Attempt{From: "old@example.net"}, then)}))
	check(w.FinishImport(moved.ID, moved.ID))

	for _, summarized := range []bool{false, true} {
		if summarized {
			check(w.writeSummary(mail.NewID(summaryLag+201, 0)))
		}
		for _, q := range []Query{{Login: "jansen", Until: then}, {AllAccounts: true, Since: then, Until: then}} {
			page, err := Reader{R: tx}.Search(&q, Cursor{}, 10)
			if err != nil || len(page.Entries) != 1 || page.Entries[0].At != then {
				t.Errorf("%+v found %+v, %v", q, page.Entries, err)
			}
		}
		page, err := Reader{R: tx}.Search(&Query{Login: "other", Since: w.Now}, Cursor{}, 10_000)
		all, _ := Reader{R: tx}.Search(&Query{AllAccounts: true, Since: w.Now}, Cursor{}, 10_000)
		if err != nil || len(all.Entries) != len(page.Entries) {
			t.Errorf("the moved attempt hides others: found %d of %d, %v", len(all.Entries), len(page.Entries), err)
		}
	}
}
