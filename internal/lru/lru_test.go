package lru

import (
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/test/measure"
)

func expectEntries[K, V comparable](t *testing.T, c *Cache[K, V], want map[K]V) {
	t.Helper()
	count := 0
	for range c.All() {
		count++
	}
	if got := maps.Collect(c.All()); !maps.Equal(got, want) || count != len(want) {
		t.Errorf("the cache has %d entries %v, want %v", count, got, want)
	}
}

func TestUnusedEntriesAreEvicted(t *testing.T) {
	c := New[int, int](3)
	for key := range 100 {
		c.Put(key, key)
		if _, ok := c.Get(0); !ok {
			t.Fatalf("the entry in use was evicted by entry %d", key)
		}
		if n := len(maps.Collect(c.All())); n > 6 || n < min(key+1, 3) {
			t.Fatalf("the cache has %d entries after entry %d", n, key)
		}
	}
}

func TestReplacingAnEntryEvictsNothing(t *testing.T) {
	c := New[string, int](2)
	c.Put("a", 0)
	c.Put("b", 0)
	for i := range 10 {
		c.Put("c", i)
		c.Put("a", i)
	}
	expectEntries(t, c, map[string]int{"a": 9, "b": 0, "c": 9})
}

func TestDeleteCoversBothGenerations(t *testing.T) {
	c := New[string, int](2)
	for _, key := range []string{"a", "b", "c"} {
		c.Put(key, 1)
	}
	c.Delete("a")
	c.Delete("c")
	c.promote("a") // by a Get that started before the Delete
	expectEntries(t, c, map[string]int{"b": 1})
}

func TestSizesLimitAGeneration(t *testing.T) {
	c := NewSized(10, func(_ int, v string) int { return len(v) })
	for key, size := range []int{5, 5, 6, 4, 1} {
		c.Put(key, strings.Repeat("x", size))
	}
	expectEntries(t, c, map[int]string{2: "xxxxxx", 3: "xxxx", 4: "x"})
}

func TestUseDoesNotPostponeExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New[string, int](1)
		c.PutFor("a", 1, time.Minute)
		c.PutFor("b", 2, time.Hour)
		time.Sleep(time.Minute - 1)
		if v, ok := c.Get("a"); v != 1 || !ok {
			t.Errorf("before expiry: got %d, %t", v, ok)
		}
		time.Sleep(time.Nanosecond)
		if v, ok := c.Get("a"); v != 0 || ok {
			t.Errorf("after expiry: got %d, %t", v, ok)
		}
	})
}

func TestOnlyExpiredEntriesAreDroppedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New[int, int](1000)
		for key := range 100 {
			c.PutFor(key, 0, time.Duration(1+key%2*9)*time.Second) // 1s and 10s alternately
			entries := maps.Collect(c.All())
			if len(entries) > 20 {
				t.Fatalf("the cache has %d entries after %d seconds", len(entries), key)
			}
			for live := max(key-9, 0) | 1; live <= key; live += 2 {
				if _, ok := entries[live]; !ok {
					t.Fatalf("entry %d was dropped after %d seconds", live, key-live)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

func TestLoadFollowsTheVersion(t *testing.T) {
	c := New[int, string](1)
	expect := func(version uint64, key int, stored string, keep bool, readErr error, want string) {
		t.Helper()
		got, err := c.Load(version, key, func() (string, bool, error) { return stored, keep, readErr })
		if got != want || err != readErr {
			t.Errorf("key %d at version %d: got %q, %v; want %q", key, version, got, err, want)
		}
	}
	expect(1, 1, "a", true, nil, "a")
	expect(1, 2, "b", true, nil, "b")
	expect(1, 1, "not read", true, nil, "a")
	expect(2, 3, "c", true, nil, "c")
	expect(1, 3, "late", true, nil, "late") // a reader that started before the change
	expectEntries(t, c, map[int]string{3: "c"})
	expect(2, 4, "partial", true, errors.New("unreadable"), "partial")
	expect(2, 4, "not kept", false, nil, "not kept")
	expect(3, 3, "d", true, nil, "d")
	expectEntries(t, c, map[int]string{3: "d"})
}

func TestConcurrentLoadsAreNeverStale(t *testing.T) {
	var source atomic.Uint64 // both the version and the value of every key
	c := New[int, uint64](2)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range 5000 {
				if i%50 == 0 {
					source.Add(1)
				}
				version := source.Load()
				if got, _ := c.Load(version, i%3, func() (uint64, bool, error) { return source.Load(), true, nil }); got < version {
					t.Errorf("got the value of version %d at version %d", got, version)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestHitsDoNotAllocate(t *testing.T) {
	c, value := New[string, int](1), 7
	cost := measure.Warm(t, 5, func() { c.Load(1, "a", func() (int, bool, error) { return value, true, nil }) })
	measure.AtMost(t, "allocations per hit", cost.Allocations, 0)
}
