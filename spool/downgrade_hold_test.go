package spool

import "testing"

// An older build cannot decode a message whose hold has the field Rule.
func TestDowngradeKeepsRuleHoldsInTheOlderFormat(t *testing.T) {
	s := newScenario(t)
	id := s.Enqueue("jansen")
	want := Hold{By: "rule 1", Reason: "held", At: s.now}
	changed := mustResult(s.fixture, func(txn *Txn) (int, error) {
		m, _, err := Reader{R: txn.Tx}.Message(jansen, id)
		if err != nil {
			return 0, err
		}
		m.Hold = &Hold{By: want.By, Reason: want.Reason, At: want.At, Rule: UntilReleased}
		if err := txn.putMessage(&m); err != nil {
			return 0, err
		}
		changed, _, err := DowngradeMessages(txn, Item{}, 10)
		got, _, _ := Reader{R: txn.Tx}.Message(jansen, id)
		if got.Hold == nil || *got.Hold != want {
			t.Errorf("the hold is %+v, want %+v", got.Hold, want)
		}
		if err != nil {
			return 0, err
		}
		m.Hold = nil // the queue has not counted the hold
		return changed, txn.putMessage(&m)
	})
	if changed != 1 {
		t.Errorf("%d messages were changed, want 1", changed)
	}
}
