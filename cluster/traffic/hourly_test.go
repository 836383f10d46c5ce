package traffic

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

func TestHoursSurviveRestartsAndOlderBuilds(t *testing.T) {
	tier.LongUnderRace(t)
	const day = 24 * time.Hour
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	start := mail.At(time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC))
	now, c := start, new(Counter)
	// run counts a message every half hour, and restarts after each.
	run := func(d time.Duration, keepsHours bool) {
		for end := now.Add(d); now < end; now = now.Add(30 * time.Minute) {
			if c.Add(now, spool.Flow{In: 1}); !keepsHours {
				c.hours = hourly{}
			}
			tx := db.Begin()
			if err := errors.Join(c.Write(tx), tx.Commit(), c.Load(db, now)); err != nil {
				t.Fatal(err)
			}
		}
	}
	want := func(since mail.Time) {
		t.Helper()
		from, step, hours := c.Series(now-1, 30*day)
		if from != since || step != time.Hour {
			t.Fatalf("steps of %v from %v, want hours from %v", step, from.Std(), since.Std())
		}
		for i, h := range hours[1:] {
			if h.In != 2 {
				t.Fatalf("hour %d of %d has %d messages", i+1, len(hours), h.In)
			}
		}
	}
	if err := c.Load(db, now); err != nil {
		t.Fatal(err)
	}
	run(2*day, true)
	want(start)
	run(5*time.Hour, false) // the minutes fill this gap
	run(2*day, true)
	want(start)
	run(2*day, false)
	lastDay := now.Add(-day - 29*time.Minute)
	run(2*day, true)
	want(lastDay)
	run(29*day, true)
	want(now.Add(-30 * day))
}
