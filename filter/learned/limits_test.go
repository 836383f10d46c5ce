package learned

import (
	"fmt"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestTooMuchIsRefusedAndNothingIsDone(t *testing.T) {
	w := newWorld(t)
	long := make([]string, MaxList+1)
	for i := range long {
		long[i] = fmt.Sprint(i)
	}
	for _, c := range []Change{
		{Replace: true, Add: long},
		{Add: long[:MaxChanges+1]},
		{Add: []string{""}},
		{Add: []string{"a\nb"}},
		{Replace: true, Remove: long[:1]},
	} {
		if _, err := w.set(c); mail.KindOf(err) != mail.Invalid && mail.KindOf(err) != mail.Limit {
			t.Errorf("%d and %d recipients: %v", len(c.Add), len(c.Remove), err)
		}
	}
	err := w.change(func(tx kv.Tx) error {
		return (&Learn{Attempts: make([]Attempt, MaxNotes+1)}).Apply(tx, w.now, all)
	})
	if mail.KindOf(err) != mail.Invalid || w.left() != 0 {
		t.Error(err, w.left())
	}
}

// What strangers can make us remember has an end; who is there already stays known.
func TestAFullMemoryTakesNobodyNewAndForgetsNobody(t *testing.T) {
	w := newWorld(t)
	meets := func(who Who, m Met) {
		w.must(w.change(func(tx kv.Tx) error { return (&Learn{Attempts: []Attempt{{"jansen", who, m}}}).Apply(tx, w.now, all) }))
	}
	meets("192.0.2.0/24", Met{First: w.now, Last: w.now})
	w.must(w.change(func(tx kv.Tx) error {
		return tx.Set(keyOf(shared, sizesRow, ""), kv.Encode(Sizes{Met: MaxMet}))
	}))
	meets("198.51.100.0/24", Met{First: w.now, Last: w.now})
	meets("192.0.2.0/24", Met{First: w.now, Last: w.now, Passed: w.now})
	known, err := w.rows().Met("jansen", "192.0.2.0/24", w.now)
	w.must(err)
	other, err := w.rows().Met("jansen", "198.51.100.0/24", w.now)
	w.must(err)
	if s, _ := w.rows().Sizes(); known.Passed == 0 || other != (Met{}) || s.Met != MaxMet {
		t.Errorf("%+v, %+v, %+v", known, other, s)
	}
}
