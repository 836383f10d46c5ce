package traffic

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyLastDayIsReported(t *testing.T) {
	var c Counter
	start := mail.At(time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC))
	c.Add(start, spool.Flow{In: 1})
	c.Add(start.Add(time.Hour), spool.Flow{In: 2})
	from, _, minutes := c.Series(start.Add(2*time.Hour), 24*time.Hour)
	if from != start || len(minutes) != 121 || minutes[0].In != 1 || minutes[60].In != 2 {
		t.Errorf("%d minutes from %v: %v", len(minutes), from.Std(), minutes)
	}
	from, _, minutes = c.Series(start.Add(24*time.Hour), 24*time.Hour)
	if len(minutes) != windowMinutes || minutes[0].In != 0 || minutes[59].In != 2 {
		t.Errorf("%d minutes from %v a day later: %v", len(minutes), from.Std(), minutes[:61])
	}
}
