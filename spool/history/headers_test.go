package history

import (
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func tracedAttempt(login mail.Login, from, messageID, subject string) Attempt {
	return Attempt{Login: login, From: mail.Address(from + "@x.example"), Headers: Headers{MessageID: messageID, Subject: subject}}
}

func (f *fixture) countPrefix(prefix string) int {
	f.t.Helper()
	keys, err := kv.Keys(f.db, kv.Prefix(prefix), 1<<20)
	if err != nil {
		f.t.Fatal(err)
	}
	return len(keys)
}

// expireAll repeats Expire, in small batches, until it is done.
func (f *fixture) expireAll(retention time.Duration) {
	for res := (ExpireResult{More: true}); res.More; {
		f.apply(func(w *Writer) (err error) {
			res, err = w.Expire(Expire{Retention: retention, Limit: 2, After: res.After})
			return err
		})
	}
}

func TestSearchByMessageIDAndSubject(t *testing.T) {
	f := newFixture(t)
	refused := tracedAttempt("anna", "r", "<One@x>", "")
	refused.Verdict = Defer
	f.recordRefusals(refused)
	for i := range 4 {
		f.recordArrival(tracedAttempt("anna", fmt.Sprint("a", i), "<One@x>", "Größe "+fmt.Sprint(i)))
		f.recordArrival(tracedAttempt("annabel", "other", "<two@x>", strings.Repeat("é", 400)))
	}
	f.recordArrival(tracedAttempt("annabel", "b", "<One@x>", ""))

	const anna = "a3>anna waiting; a2>anna waiting; a1>anna waiting; a0>anna waiting; r>anna refused"
	f.wantResults(Query{AllAccounts: true, MessageID: "<one@X>"}, "b>annabel waiting; "+anna)
	f.wantResults(Query{Login: "anna", MessageID: "<One@x>"}, anna)
	f.wantResults(Query{Login: "anna", MessageID: "<two@x>"}, "")
	f.wantResults(Query{Login: "anna", MessageID: "<One@x>", State: StateRefused}, "r>anna refused")
	f.wantResults(Query{AllAccounts: true, Subject: "GRÖßE  2"}, "a2>anna waiting")
	if got := f.search(Query{AllAccounts: true, MessageID: "<two@x>"})[0].Headers.Subject; got != strings.Repeat("é", MaxTextBytes/2) {
		t.Errorf("a long subject is stored as %q", got)
	}
}

// countingReader counts the records that are read.
type countingReader struct {
	kv.Reader
	records int
}

func (r *countingReader) Get(key []byte) ([]byte, error) {
	r.records++
	return r.Reader.Get(key)
}

func (r *countingReader) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range r.Reader.Scan(lower, upper, err) {
			if r.records++; !yield(k, v) {
				return
			}
		}
	}
}

func TestMessageIDSearchDoesNotScanTheHistory(t *testing.T) {
	f := newFixture(t)
	for i := range 300 {
		f.recordArrival(tracedAttempt("anna", "a", fmt.Sprintf("<%d@x>", i), ""))
	}
	r := &countingReader{Reader: f.db}
	page, err := Reader{R: r}.Search(&Query{AllAccounts: true, MessageID: "<0@x>"}, Cursor{}, 10)
	if err != nil || len(page.Entries) != 1 || r.records > 5 {
		t.Errorf("%d results from %d records, %v", len(page.Entries), r.records, err)
	}
}

func TestMessageIDIndexExpiresWithTheHistory(t *testing.T) {
	f := newFixture(t)
	for range 5 {
		f.recordArrival(tracedAttempt("anna", "old", "<1@x>", ""))
	}
	f.advance(48 * time.Hour)
	f.recordArrival(tracedAttempt("anna", "new", "<1@x>", ""))
	f.recordArrival(tracedAttempt("bob", "removed", "<1@x>", ""))
	f.apply(func(w *Writer) error { return w.DeleteAccount("bob") })
	f.wantResults(Query{Login: "bob", MessageID: "<1@x>"}, "") // a new account with this login sees nothing
	f.expireAll(24 * time.Hour)
	f.wantResults(Query{AllAccounts: true, MessageID: "<1@x>"}, "new>anna waiting")
	if n := f.countPrefix(messageIDPrefix); n != 1 {
		t.Errorf("%d index records remain, want 1", n)
	}
}

func TestVerdictsAreCountedPerAccountAndDay(t *testing.T) {
	f := newFixture(t)
	record := func(attempts ...Attempt) {
		for _, a := range attempts {
			f.apply(func(w *Writer) error {
				w.CountVerdicts = true
				return w.RecordArrival(w.CommandID, &a)
			})
		}
	}
	want := func(d Day, login mail.Login, want Counts) {
		t.Helper()
		if got, err := (Reader{R: f.db}).Counts(d, login); got != want || err != nil {
			t.Errorf("day %d of %q has %v, %v; want %v", d, login, got, err, want)
		}
	}
	first := DayOf(f.now)
	record(Attempt{Login: "anna"}, Attempt{Login: "anna", Verdict: Tag}, Attempt{Login: "anna", Outbound: true},
		Attempt{Login: "bob", Verdict: Quarantine}, Attempt{Verdict: Reject, Count: 500})
	f.recordArrival(Attempt{Login: "anna"}) // queued again, so not counted
	f.advance(72 * time.Hour)
	record(Attempt{Login: "anna"}, Attempt{Login: "bob", Verdict: Defer})
	want(first, "anna", Counts{Accept: 1, Tag: 1})
	want(first, "", Counts{Accept: 1, Tag: 1, Quarantine: 1, Reject: 500})

	f.apply(func(w *Writer) error { return w.DeleteAccount("bob") })
	want(first, "bob", Counts{})
	want(first+3, "bob", Counts{})

	f.expireAll(24 * time.Hour)
	want(first, "", Counts{})
	want(first+3, "anna", Counts{Accept: 1})
	want(first+3, "", Counts{Accept: 1, Defer: 1})

	f.advance(25 * time.Hour)
	f.expireAll(24 * time.Hour) // deletes the last attempts, but their day has not expired yet
	f.advance(48 * time.Hour)
	if due, err := (Reader{R: f.db}).HasExpired(f.now, 24*time.Hour); !due || err != nil {
		t.Errorf("expired statistics are not noticed: %v", err)
	}
	if f.expireAll(24 * time.Hour); f.countPrefix("H") != 0 {
		t.Error("records remain after everything has expired")
	}
}
