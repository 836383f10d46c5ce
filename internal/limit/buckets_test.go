package limit

import (
	"testing"
	"time"
)

func TestBucketDrainsAndIsPruned(t *testing.T) {
	var b Buckets[string]
	start, rate := time.Unix(1e9, 0), Rate{Burst: 2, Window: time.Minute}
	for i, c := range []struct{ at, wait time.Duration }{
		{0, 0}, {0, 0}, {0, 30 * time.Second},
		{10 * time.Second, 20 * time.Second}, // a rejected event is not counted
		{-time.Hour, 20 * time.Second},       // setting the clock back changes nothing
		{31 * time.Second, 0}, {31 * time.Second, 29 * time.Second},
		{time.Hour, 0}, {time.Hour, 0}, {time.Hour, 30 * time.Second},
	} {
		if got := b.Take("a", rate, start.Add(c.at)).Round(time.Second); got != c.wait {
			t.Errorf("event %d: wait %s, want %s", i, got, c.wait)
		}
	}
	b.Add("overflowing", 6, rate, start.Add(time.Hour))
	later := start.Add(time.Hour + 2*time.Minute)
	b.Take("new", rate, later)
	if level := b.Level("overflowing", rate, later); level != 2 || len(b.byKey) != 2 {
		t.Errorf("level %g and %d buckets after pruning, want 2 and 2", level, len(b.byKey))
	}
}

func TestReachingTheLimitIsReportedOnce(t *testing.T) {
	var b Buckets[string]
	start, rate := time.Unix(1e9, 0), Rate{Burst: 10, Window: 10 * time.Second}
	for i, c := range []struct {
		at      time.Duration
		n       float64
		reached bool
	}{{0, 9, false}, {0, 1, true}, {4 * time.Second, 4, false}, {9 * time.Second, 5, true}} {
		if got := b.Add("a", c.n, rate, start.Add(c.at)); got != c.reached {
			t.Errorf("step %d: reached = %t, want %t", i, got, c.reached)
		}
	}
}

func TestFloodOfNewKeysResetsNoOffender(t *testing.T) {
	const silent, active = -1, -2
	for name, burst := range map[string]int{"keys within their limit": 2, "keys that reach their limit": 1} {
		var b Buckets[int]
		now, rate := time.Unix(1e9, 0), Rate{Burst: 2, Window: time.Hour}
		b.Add(silent, 2, rate, now)
		b.Add(active, 2, rate, now)
		for key := range 2 * maxBuckets {
			now = now.Add(time.Microsecond)
			if b.Take(key, Rate{Burst: burst, Window: time.Hour}, now) > 0 {
				t.Fatalf("%s: new key %d was rejected", name, key)
			}
			if key%(keptBuckets-1) == 0 && b.Take(active, rate, now) == 0 {
				t.Fatalf("%s: an active offender was reset after %d keys", name, key)
			}
			if len(b.byKey) > maxBuckets {
				t.Fatalf("%s: %d buckets", name, len(b.byKey))
			}
		}
		if burst > 1 && b.Take(silent, rate, now) == 0 {
			t.Errorf("%s: a silent offender was reset", name)
		}
	}
}
