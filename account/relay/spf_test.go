package relay

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// Repeatedly fixing and breaking an SPF record, as when experimenting, does not cause a notice each time.
func TestSPFProblemIsNotifiedAtMostWeekly(t *testing.T) {
	db := openStore(t)
	now := mail.At(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC))
	for i, step := range []struct {
		after           time.Duration
		failing         bool
		changed, notify bool
	}{
		{0, false, false, false},
		{time.Hour, true, true, true},
		{24 * time.Hour, true, false, false},
		{24 * time.Hour, false, true, false},
		{24 * time.Hour, false, false, false},
		{24 * time.Hour, true, true, false},
		{24 * time.Hour, false, true, false},
		{3 * 24 * time.Hour, true, true, true},
	} {
		now = now.Add(step.after)
		tx := db.Begin()
		notify, err := RecordSPFStatus{Login: "jansen", Domain: "jansen.example", Failing: step.failing}.Apply(tx, now)
		if cerr := tx.Commit(); cerr != nil {
			t.Fatal(cerr)
		}
		if changed := err == nil; changed != step.changed || notify != step.notify || err != nil && mail.KindOf(err) != mail.NotFound {
			t.Errorf("step %d: changed %t, notify %t; %v", i, changed, notify, err)
		}
	}
}
