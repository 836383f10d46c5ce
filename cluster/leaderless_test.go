package cluster

import (
	"testing"
	"time"
)

func TestLongestGap(t *testing.T) {
	begin := time.Now()
	at := func(s int) time.Time { return begin.Add(time.Duration(s) * time.Second) }
	var c leaderContact
	if got := c.longestGap(at(100), at(0)); got != 0 {
		t.Fatalf("before there was ever a leader: %s", got)
	}
	for s := range 10 {
		c.record(at(s))
	}
	c.record(at(5)) // out of order
	c.record(at(40))
	c.record(at(47))
	for _, q := range []struct{ now, since, want int }{
		{47, 0, 31}, {47, 39, 31}, {47, 41, 7}, {47, 47, 0}, {60, 47, 13}, {100, 0, 53},
	} {
		if got := c.longestGap(at(q.now), at(q.since)); got != time.Duration(q.want)*time.Second {
			t.Errorf("at %d, since %d: %s, want %d s", q.now, q.since, got, q.want)
		}
	}
}

// The monotonic clock stops while a machine is suspended.
func TestSuspendCountsAsLeaderless(t *testing.T) {
	var c leaderContact
	now := time.Now()
	c.record(now.Round(0).Add(-time.Minute))
	if got := c.longestGap(now, now); got != time.Minute {
		t.Fatalf("the open gap is %s, want 1m", got)
	}
	c.record(now) // the gap must still be reported after contact resumes
	if got := c.longestGap(now, now.Add(-time.Second)); got != time.Minute {
		t.Fatalf("the closed gap is %s, want 1m", got)
	}
}

func TestOnlyTheLastGapsAreKept(t *testing.T) {
	var c leaderContact
	begin := time.Now()
	for i := range 10 * maxContactGaps {
		c.record(begin.Add(time.Duration(i) * time.Minute))
	}
	if len(c.gaps) != maxContactGaps || c.gaps[maxContactGaps-1].end != c.last {
		t.Fatalf("%d gaps, the last at %s", len(c.gaps), c.gaps[len(c.gaps)-1].end)
	}
}
