package machine

import (
	"testing"

	"bsmtpd/internal/kv"
)

func TestOnlyRangesWithinOneExpendableKindAreDropped(t *testing.T) {
	for _, c := range []struct{ from, to, wantFrom, wantTo string }{
		{"He/1", "He/2", "He/1", "He/2"},
		{"He/1", "Hi/1", "H", "I"}, // may include the markers of removed accounts
		{"evtC/a", "evtE/b", "evtC/a", "evtE/b"},
		{"F/anna\x00g1", "F/anna\x00h2", "F/anna\x00g1", "F/anna\x00h2"},
		{from: "F/anna\x00h1", to: "F/anna\x00w1"}, // includes the recipient list
		{from: "F/anna\x00w1", to: "F/bert\x00w1"},
		{from: "F/anna\x00w1", to: "H/anna"},
		{from: "Hs/1", to: "L/anna"},
		{from: "evtE/a", to: "evtF/a"},
		{from: "own/flow", to: "own/form\x00"},
		{from: "m/account/anna", to: "m/account/bert"},
	} {
		e, ok := ExpendableIn(kv.Range{From: []byte(c.from), To: []byte(c.to)})
		if ok != (c.wantFrom != "") || string(e.Keys.From) != c.wantFrom || string(e.Keys.To) != c.wantTo {
			t.Errorf("damage from %q to %q: drop %q, %v", c.from, c.to, e.Keys, ok)
		}
	}
}
