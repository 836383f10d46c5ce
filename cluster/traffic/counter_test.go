package traffic

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyTheLastDayIsTold(t *testing.T) {
	var f Counter
	start := mail.At(time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC))
	f.Add(start, spool.Flow{In: 1})
	f.Add(start.Add(time.Hour), spool.Flow{In: 2})
	from, minutes := f.Minutes(start.Add(2 * time.Hour))
	if from != start || len(minutes) != 121 || minutes[0].In != 1 || minutes[60].In != 2 {
		t.Errorf("%d minutes from %v: %v", len(minutes), from.Std(), minutes)
	}
	from, minutes = f.Minutes(start.Add(24 * time.Hour))
	if len(minutes) != flowMinutes || minutes[0].In != 0 || minutes[59].In != 2 {
		t.Errorf("%d minutes from %v a day later: %v", len(minutes), from.Std(), minutes[:61])
	}
}
