package history

import (
	"slices"
	"testing"

	"bsmtpd/mail"
)

func TestASearchForTagsFindsThoseOfARescan(t *testing.T) {
	f := newFixture(t)
	var want []mail.ID
	for _, c := range []struct {
		rescans  []NoteKind
		isTagged bool
	}{
		{nil, false},
		{[]NoteKind{NoteSpam}, true},
		{[]NoteKind{NoteSpam, NoteNotSpam}, false},
		{[]NoteKind{NoteVirus}, false},
		{[]NoteKind{NoteSpam, NoteVirus}, true},
	} {
		id := f.recordArrival(newAttempt("a@shop.example", "jansen", "info@jansen.example"))
		for _, verdict := range c.rescans {
			f.recordEvents("jansen", id, Event{Kind: Rescanned, Text: "a new verdict", Note: Note{Kind: verdict, Value: "7.00"}})
		}
		f.recordEvents("jansen", id, Event{Kind: Delivered})
		if c.isTagged {
			want = slices.Insert(want, 0, id)
		}
	}
	for _, q := range []Query{{Login: "jansen"}, {AllAccounts: true}, {Login: "jansen", Filter: func(*Entry) bool { return true }}} {
		q.Verdicts = 1<<Tag | 1<<Reject
		var got []mail.ID
		for _, e := range f.search(q) {
			got = append(got, e.AttemptID.ID)
		}
		if !slices.Equal(got, want) {
			t.Errorf("found %v, want %v", got, want)
		}
	}
}
