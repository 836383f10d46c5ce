package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"

	"pgregory.net/rapid"
)

func TestOutboundBackoff(t *testing.T) {
	s := DefaultSettings()
	for n, want := range map[int]time.Duration{
		-1: 5 * time.Minute, 0: 5 * time.Minute, 1: 5 * time.Minute, 2: 10 * time.Minute, 3: 20 * time.Minute,
		6: 160 * time.Minute, 7: 4 * time.Hour, 8: 4 * time.Hour, 1 << 40: 4 * time.Hour,
	} {
		if got := OutboundBackoff(s, n); got != want {
			t.Errorf("after %d failures: %v, want %v", n, got, want)
		}
	}
}

func TestRetryOfACustomer(t *testing.T) {
	s := DefaultSettings()
	now := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	for _, c := range []struct{ ago, want time.Duration }{
		{0, 20 * time.Minute}, {time.Minute, 19 * time.Minute}, {20 * time.Minute, 0}, {time.Hour, 0}, {1000 * time.Hour, 0},
	} {
		if got := NextAccountRetry(s, now.Add(-c.ago), now).Sub(now); got != c.want {
			t.Errorf("an attempt %v ago is repeated in %v, want %v", c.ago, got, c.want)
		}
	}
}

// With any settings, more failures never shorten the delay, and the delay stays within its limits.
func TestBackOffIsMonotoneAndBounded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := func(label string) time.Duration {
			return time.Duration(rapid.Int64Range(1, int64(100*365*24*time.Hour)).Draw(t, label))
		}
		s := Settings{Retry: d("retry"), OutboundRetryMin: d("first"), OutboundRetryMax: d("max")}
		n := rapid.IntRange(0, 200).Draw(t, "n")
		a, b := OutboundBackoff(s, n), OutboundBackoff(s, n+1)
		if a > b || a < min(s.OutboundRetryMin, s.OutboundRetryMax) || b > s.OutboundRetryMax {
			t.Fatalf("%d failures wait %v, one more %v; bounds %v to %v", n, a, b, s.OutboundRetryMin, s.OutboundRetryMax)
		}
		now := mail.Time(rapid.Int64Range(1, 1<<52).Draw(t, "now"))
		began := mail.Time(rapid.Int64Range(0, int64(now)).Draw(t, "began"))
		if at := NextAccountRetry(s, began, now); at < now || at > now.Add(s.Retry) {
			t.Fatalf("an attempt at %d is repeated at %d, now is %d", began, at, now)
		}
	})
}
