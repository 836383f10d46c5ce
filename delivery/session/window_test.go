package session

import (
	"testing"
	"time"
)

// simulateLink sends messages of the given size through w over a simulated link of rate bytes per second. It
// returns the bytes acknowledged within duration.
func simulateLink(w *window, now *time.Time, duration time.Duration, rate float64, roundTrip time.Duration, size int64) (acked int64) {
	var replyTimes []time.Time // when the reply to each job in flight arrives
	idleAt, end := *now, now.Add(duration)
	for now.Before(end) {
		for !w.isFull(len(replyTimes), int64(len(replyTimes))*size) {
			if idleAt.Before(*now) {
				idleAt = *now
			}
			idleAt = idleAt.Add(time.Duration(float64(size) / rate * float64(time.Second)))
			replyTimes = append(replyTimes, idleAt.Add(roundTrip))
		}
		*now = replyTimes[0]
		replyTimes = replyTimes[1:]
		w.ack(*now, size)
		acked += size
	}
	return acked
}

func TestWindowMatchesBandwidthDelayProduct(t *testing.T) {
	const mbit = 1_000_000 / 8
	for _, tc := range []struct {
		name             string
		rate             float64
		roundTrip        time.Duration
		size             int64
		use              float64 // minimum link utilization
		minSize, maxSize int64
	}{
		{"33.6 kbit/s", 4200, 300 * time.Millisecond, 4096, 0.99, 64 << 10, 128 << 10},
		{"1 Mbit/s, 200 ms", mbit, 200 * time.Millisecond, 4096, 0.99, 64 << 10, 128 << 10},
		{"8 Mbit/s, 200 ms", 8 * mbit, 200 * time.Millisecond, 4096, 0.97, 256 << 10, 512 << 10},
		{"30 Mbit/s, 200 ms", 30 * mbit, 200 * time.Millisecond, 4096, 0.95, 1 << 20, 1 << 20},
		{"1 Mbit/s, 200 ms, large messages", mbit, 200 * time.Millisecond, 700_000, 0.99, 64 << 10, 128 << 10},
		{"a server that takes 100 ms for each", 40_960, time.Millisecond, 4096, 0.99, 64 << 10, 128 << 10},
	} {
		w, now := newWindow(1<<20), time.Unix(0, 0)
		acked := simulateLink(&w, &now, 10*time.Minute, tc.rate, tc.roundTrip, tc.size)
		use := float64(acked) / tc.rate / now.Sub(time.Unix(0, 0)).Seconds()
		if w.size < tc.minSize || w.size > tc.maxSize || use < tc.use {
			t.Errorf("%s: a window of %d bytes, %.1f %% of the line", tc.name, w.size, 100*use)
		}
	}
}

func TestWindowGrowsWithBandwidth(t *testing.T) {
	w, now := newWindow(1<<20), time.Unix(0, 0)
	simulateLink(&w, &now, time.Minute, 125_000, 200*time.Millisecond, 4096)
	before := w.size
	simulateLink(&w, &now, time.Minute, 4_000_000, 200*time.Millisecond, 4096)
	if before > 128<<10 || w.size != 1<<20 {
		t.Errorf("%d bytes, then %d", before, w.size)
	}
}
