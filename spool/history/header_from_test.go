package history

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

var anyFrom = FromMatching{Addresses: true, Patterns: true}

func attemptWithFrom(sender string, login mail.Login, from ...mail.Address) Attempt {
	a := newAttempt(sender, login)
	a.Headers = NewHeaders("", "", from)
	return a
}

func TestSenderPatternsMatchFromOnlyIfAsked(t *testing.T) {
	f := newFixture(t)
	f.recordArrival(attemptWithFrom("a", "anna", "Invoices@store.example", "josé@store.example"))
	f.recordArrival(attemptWithFrom("b", "bob", "invoices@store.example"))
	f.recordArrival(newAttempt("c", "anna"))
	addresses := FromMatching{Addresses: true}
	for _, c := range []struct {
		pattern  string
		matching FromMatching
		want     int
	}{
		{"invoices@store.example", FromMatching{}, 0},
		{"invoices@store.example", addresses, 2},
		{"JOSÉ@store.example", addresses, 1},
		{"invoices@store.exam", addresses, 0},
		{"@store.example", addresses, 0},
		{"invoices@", addresses, 0},
		{"invoices@*", addresses, 0},
		{"invoices@store.example\njosé@store.example", addresses, 0},
		{"@store.example", anyFrom, 2},
		{"invoices*josé*", anyFrom, 0},
		{"<>", anyFrom, 0},
		{"invoices", FromMatching{Patterns: true, Login: "anna"}, 1},
	} {
		p := NewPattern(c.pattern)
		for _, q := range []Query{{From: p}, {FromOrTo: p}} {
			q.AllAccounts, q.HeaderFrom = true, c.matching
			if got := f.search(q); len(got) != c.want {
				t.Errorf("%q with %+v finds %q, want %d", c.pattern, c.matching, formatEntries(got), c.want)
			}
		}
	}
}

func TestFromIsSearchedInTheSummaries(t *testing.T) {
	f := newFixture(t)
	const messages = 6000
	for i := range messages {
		f.recordArrival(attemptWithFrom("service", "anna", mail.Address(fmt.Sprintf("shop%d@x.example", i))))
	}
	search := func(q Query) (found, recordsRead int) {
		r := &countingReader{Reader: f.db}
		page, err := Reader{R: r}.Search(&q, Cursor{}, 10)
		if err != nil {
			t.Fatal(err)
		}
		return len(page.Entries), r.records
	}
	_, byEnvelope := search(Query{AllAccounts: true, From: NewPattern("nobody@x.example")})
	found, byFrom := search(Query{AllAccounts: true, From: NewPattern("shop7@x.example"), HeaderFrom: anyFrom})
	if found != 1 || byEnvelope >= messages || byFrom > byEnvelope+5 {
		t.Errorf("%d results from %d records; a search by envelope sender reads %d", found, byFrom, byEnvelope)
	}
}

func TestOnlyWholeFromAddressesAreRecorded(t *testing.T) {
	long := mail.Address(strings.Repeat("l", MaxFromBytes-len("@x.example")) + "@x.example")
	for _, c := range []struct {
		from []mail.Address
		want []string
	}{
		{[]mail.Address{long, "a@x.example"}, []string{string(long)}},
		{[]mail.Address{"l" + long, "a@x.example", long, "b@x.example"}, []string{"a@x.example", "b@x.example"}},
	} {
		a := attemptWithFrom("a", "anna", c.from...)
		if got := attemptHeaders(encodeAttempt(&a, startTime)).FromAddresses(); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestFromIsEncodedAfterTheReleasedFields(t *testing.T) {
	if got := fmt.Sprintf("%x", kv.Encode(Headers{From: "a"})); got != "a1036161" {
		t.Errorf("a command has it as %s", got)
	}
	a := tracedAttempt("anna", "a", "<1@x>", "Invoice")
	want := append(encodeAttempt(&a, startTime), "a@x\x03"...)
	want[1] |= 64
	a.Headers.From = "a@x"
	if got := encodeAttempt(&a, startTime); !bytes.Equal(got, want) {
		t.Errorf("the record is %q, want %q", got, want)
	}
}

func TestFromIsRecordedAndMovedOnlyAfterFinalization(t *testing.T) {
	for omit, want := range map[bool]int{false: 2, true: 0} {
		f := newFixture(t)
		a := attemptWithFrom("a", "anna", "invoices@store.example")
		moved := Moved{Attempt: encodeAttempt(&a, f.now)}
		f.apply(func(w *Writer) error {
			w.OmitFrom = omit
			return w.Import("anna", AttemptID{ID: w.CommandID}, f.now, moved)
		})
		f.apply(func(w *Writer) error {
			w.OmitFrom = omit
			return w.RecordArrival(w.CommandID, &a)
		})
		if got := f.search(Query{Login: "anna", From: NewPattern("invoices@store.example"), HeaderFrom: anyFrom}); len(got) != want {
			t.Errorf("OmitFrom %v: found %q, want %d", omit, formatEntries(got), want)
		}
	}
}
