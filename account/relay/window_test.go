package relay

import (
	"testing"
	"time"

	"bsmtpd/mail"

	"pgregory.net/rapid"
)

// For any arrival times, no five-minute interval exceeds the limit, and a deferred client is admitted at the retry
// time it was given.
func TestNoFiveMinutesHaveMoreThanTheLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.IntRange(1, 20).Draw(t, "limit")
		now := mail.Time(1_766_000_000_000_000)
		var w window
		var accepted []mail.Time
		for range rapid.IntRange(1, 200).Draw(t, "messages") {
			now = now.Add(time.Duration(rapid.OneOf(rapid.Int64Range(0, 20e9), rapid.Int64Range(0, 900e9)).Draw(t, "pause")))
			w, _ = decodeWindow(w.appendTo(nil))
			if w.advance(now); w.sum() >= limit {
				later := w
				if later.advance(w.availableAt(limit)); later.sum() >= limit {
					t.Fatalf("there is still no capacity at %s", FormatTime(w.availableAt(limit)))
				}
				if wait := w.availableAt(limit).Sub(now); wait <= 0 || wait > RateWindow+30*time.Second {
					t.Fatalf("a sender over the limit waits for %s", wait)
				}
				continue
			}
			w.add()
			accepted = append(accepted, now)
			n := 0
			for _, at := range accepted {
				if now.Sub(at) <= RateWindow {
					n++
				}
			}
			if n > limit {
				t.Fatalf("%d messages in five minutes; the limit is %d", n, limit)
			}
		}
	})
}

func TestAMonthEndsWithItsLastSecond(t *testing.T) {
	for now, want := range map[string]string{"2026-12-21T10:00:00Z": "2027-01-01 00:00:00 UTC", "2027-01-31T23:59:59Z": "2027-02-01 00:00:00 UTC", "2028-02-29T00:00:00Z": "2028-03-01 00:00:00 UTC"} {
		at, err := time.Parse(time.RFC3339, now)
		if err != nil {
			t.Fatal(err)
		}
		if got := FormatTime(nextMonth(mail.At(at))); got != want || string(MonthOf(mail.At(at))) != now[:7] {
			t.Errorf("the month of %s is %s and ends at %s; expected %s", now, MonthOf(mail.At(at)), got, want)
		}
	}
}
