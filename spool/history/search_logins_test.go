package history

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"bsmtpd/mail"
)

// A search of an account with mailboxes returns what a search of all accounts returns for their logins.
func TestSearchMergesAnAccountWithItsMailboxes(t *testing.T) {
	f, logins := newFixture(t), []mail.Login{"anna", "bob", "other", "school"}
	for i := range 100 {
		f.apply(func(w *Writer) (err error) {
			for n, login := range logins {
				if i>>n&1 == 1 {
					err = errors.Join(err, w.RecordArrival(w.CommandID, &Attempt{Login: login, From: "a@else.example", To: []mail.Address{"x@school.example"}}))
				}
			}
			return err
		})
		if i%10 == 0 {
			f.recordRefusals(Attempt{Login: "bob", Verdict: Reject}, Attempt{Login: "anna", Verdict: Reject}, Attempt{Login: "bob", Verdict: Defer})
		}
	}
	want := slices.DeleteFunc(f.search(Query{AllAccounts: true}), func(e Entry) bool { return e.Login == "other" })
	q := Query{Login: "school", Mailboxes: logins[:2]}
	if got := f.search(q); !reflect.DeepEqual(got, want) {
		t.Errorf("small pages: got %d entries, want %d", len(got), len(want))
	}
	page, err := Reader{R: f.db}.Search(&q, Cursor{}, 1000)
	if err != nil || !reflect.DeepEqual(page.Entries, want) || len(want) <= 4*minIndexBatch {
		t.Errorf("one page: got %d entries, want %d in several batches; %v", len(page.Entries), len(want), err)
	}
}
