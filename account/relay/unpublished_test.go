package relay

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// A record that is repaired and broken again, as by somebody who tries, brings no letter each time.
func TestACustomerHearsOnceAWeekThatHisRecordIsWrong(t *testing.T) {
	db := open(t)
	now := mail.At(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC))
	for i, step := range []struct {
		after      time.Duration
		wrong      bool
		news, tell bool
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
		tell, err := NotePublished{Login: "jansen", Domain: "jansen.example", Wrong: step.wrong}.Apply(tx, now)
		if cerr := tx.Commit(); cerr != nil {
			t.Fatal(cerr)
		}
		if news := err == nil; news != step.news || tell != step.tell || err != nil && mail.KindOf(err) != mail.NotFound {
			t.Errorf("step %d: it is news: %t, he is told: %t; %v", i, news, tell, err)
		}
	}
}
