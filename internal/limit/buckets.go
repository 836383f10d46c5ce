package limit

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	maxBuckets    = 100_000
	keptBuckets   = maxBuckets * 3 / 4 // after an eviction
	pruneInterval = time.Minute
)

// Rate allows Burst events at once, and Burst events per Window on average. Both must be positive.
type Rate struct {
	Burst  int
	Window time.Duration
}

// Wait returns how long a bucket at the given level takes to have room for an event, or 0 if it has room.
func (r Rate) Wait(level float64) time.Duration {
	burst := float64(r.Burst)
	return time.Duration(max(0, level-(burst-1)) / burst * float64(r.Window))
}

// Buckets limits the rate of events per key, with a leaky bucket for each. Events raise a bucket's level, and time
// lowers it. A bucket keeps its level if it is used with another Rate, which golang.org/x/time/rate cannot do.
//
// The number of buckets is limited to maxBuckets. Those that have reached their limit are evicted last, so a flood of
// new keys does not reset an offender's bucket. A new key is never rejected.
//
// Buckets is safe for concurrent use, and the zero value is ready.
type Buckets[K comparable] struct {
	mu       sync.Mutex // guards the fields below and each bucket
	byKey    map[K]*bucket[K]
	prunedAt time.Time
}

type bucket[K comparable] struct {
	key    K
	level  float64 // events that had not drained at usedAt
	usedAt time.Time
	rate   Rate // of the last use
	full   bool // the limit was reached; cleared at half of it
}

// Take counts an event and returns 0. If the bucket has no room, it counts nothing and returns the time until it has.
func (b *Buckets[K]) Take(key K, r Rate, now time.Time) (wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.open(key, r, now)
	wait = r.Wait(e.level)
	if wait == 0 {
		e.add(1)
	}
	return wait
}

// Add counts n events, even beyond the limit. It reports whether they made the bucket reach its limit, which it does
// not report again until the bucket has drained by half.
func (b *Buckets[K]) Add(key K, n float64, r Rate, now time.Time) (reached bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.open(key, r, now).add(n)
}

// Level returns the number of events in a bucket that have not drained.
func (b *Buckets[K]) Level(key K, r Rate, now time.Time) float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.byKey[key]
	if e == nil {
		return 0
	}
	e.drain(r, now)
	return e.level
}

// open returns the drained bucket of key, and creates it if necessary.
func (b *Buckets[K]) open(key K, r Rate, now time.Time) *bucket[K] {
	e := b.byKey[key]
	if e == nil {
		b.makeRoom(now)
		e = &bucket[K]{key: key, usedAt: now}
		b.byKey[key] = e
	}
	e.drain(r, now)
	return e
}

// makeRoom prepares the table for a new bucket.
func (b *Buckets[K]) makeRoom(now time.Time) {
	if b.byKey == nil {
		b.byKey = map[K]*bucket[K]{}
	}
	if len(b.byKey) < maxBuckets && now.Sub(b.prunedAt) < pruneInterval {
		return
	}
	b.prunedAt = now
	maps.DeleteFunc(b.byKey, func(_ K, e *bucket[K]) bool {
		// Keep an empty bucket for a whole window, because its next use may have a lower rate.
		return now.Sub(e.usedAt) >= e.rate.Window && e.levelAt(now) == 0
	})
	if len(b.byKey) < maxBuckets*9/10 { // enough room to delay the next scan
		return
	}
	for _, e := range slices.SortedFunc(maps.Values(b.byKey), evictionOrder)[:len(b.byKey)-keptBuckets] {
		delete(b.byKey, e.key)
	}
}

// evictionOrder sorts full buckets last, and otherwise the least recently used first.
func evictionOrder[K comparable](a, b *bucket[K]) int {
	switch {
	case a.full == b.full:
		return a.usedAt.Compare(b.usedAt)
	case a.full:
		return 1
	}
	return -1
}

func (e *bucket[K]) levelAt(now time.Time) float64 {
	elapsed := max(0, now.Sub(e.usedAt)) // the clock can be set back
	return max(0, e.level-float64(e.rate.Burst)*float64(elapsed)/float64(e.rate.Window))
}

func (e *bucket[K]) drain(r Rate, now time.Time) {
	e.rate = r
	e.level = e.levelAt(now)
	if now.After(e.usedAt) {
		e.usedAt = now
	}
	e.full = e.full && e.level > float64(r.Burst)/2
}

func (e *bucket[K]) add(n float64) (reached bool) {
	e.level += n
	reached = !e.full && e.rate.Wait(e.level) > 0
	e.full = e.full || reached
	return reached
}
