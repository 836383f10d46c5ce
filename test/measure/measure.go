// Package measure measures the memory and other work that an operation costs, under conditions that do not depend on
// the machine, on GOGC or on earlier tests.
//
// The counters belong to the whole process, so the functions that read them panic in a parallel test. They may be
// called in a synctest bubble.
//
// A test that measures something must call this package in its own body, not only in a helper. The release check
// finds such tests by the text "measure." and repeats them.
package measure

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"bsmtpd/test/tier"
)

// Cost is the work that all goroutines of the process did during an operation.
type Cost struct {
	Allocations int64 // heap objects
	Bytes       int64 // allocated on the heap, including garbage
	Goroutines  int64 // goroutines started

	// These count the bytes that system calls copied. They are 0 on a system without /proc/self/io.
	BytesRead, BytesWritten int64
}

// Per returns the average cost of n operations that together cost c, rounded down.
func (c Cost) Per(n int) Cost {
	return combine(c, c, func(total, _ int64) int64 { return total / int64(n) })
}

// Least returns the minimum of each field. Background work and initialization on first use only add to a cost, so the
// minimum of several runs excludes them.
func Least(a, b Cost) Cost {
	return combine(a, b, func(x, y int64) int64 { return min(x, y) })
}

func combine(a, b Cost, op func(x, y int64) int64) Cost {
	return Cost{
		Allocations:  op(a.Allocations, b.Allocations),
		Bytes:        op(a.Bytes, b.Bytes),
		Goroutines:   op(a.Goroutines, b.Goroutines),
		BytesRead:    op(a.BytesRead, b.BytesRead),
		BytesWritten: op(a.BytesWritten, b.BytesWritten),
	}
}

// OneProcessor sets GOMAXPROCS to 1 until the test ends, because a sync.Pool has a separate cache for each processor.
// Warm, Cold and LiveHeap call it. A test calls it first if its setup starts goroutines or sizes a cache by GOMAXPROCS.
func OneProcessor(t testing.TB) {
	t.Setenv("GOMAXPROCS", "1") // panics if the test is parallel, or becomes so later
	previous := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

// Warm returns the cost of f in a steady state. It empties every sync.Pool, calls f once to fill the pools and
// caches, and returns the least cost of the given number of further calls. No garbage is collected meanwhile, so the
// allocations of all calls must fit in memory.
func Warm(t testing.TB, runs int, f func()) Cost {
	OneProcessor(t)
	defer stopCollector()()
	emptyPools()
	f()
	return leastOf(runs, func() Cost { return costOf(f) })
}

// Cold returns the least cost of the given number of calls of f, each of which starts with every sync.Pool empty. No
// garbage is collected during a call.
//
// The cost of a single call includes background work and initialization on first use, so its limit must allow for
// both. An operation that needs a new setup for each call can use Least instead.
func Cold(t testing.TB, runs int, f func()) Cost {
	OneProcessor(t)
	defer stopCollector()()
	return leastOf(runs, func() Cost {
		emptyPools()
		return costOf(f)
	})
}

func leastOf(runs int, run func() Cost) Cost {
	least := run()
	for range runs - 1 {
		least = Least(least, run())
	}
	return least
}

// LiveHeap returns the size in bytes of the reachable heap objects. It excludes garbage and the contents of pools.
func LiveHeap(t testing.TB) int64 {
	OneProcessor(t)
	emptyPools()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// AtMost logs a measured figure, and fails the test if it exceeds the limit. A limit should be 1.15 to 1.4 times the
// figure, so that the test fails if the cost doubles.
//
// The limit does not apply under the race detector, which adds allocations and makes a sync.Pool drop items at random.
func AtMost(t testing.TB, what string, got, limit int64) {
	t.Helper()
	if got > limit && !tier.Race {
		t.Errorf("%s: %d, want at most %d", what, got, limit)
		return
	}
	t.Logf("%s: %d (limit %d)", what, got, limit)
}

// stopCollector disables automatic garbage collection, which would empty the pools and start goroutines.
func stopCollector() (restore func()) {
	percent := debug.SetGCPercent(-1)
	limit := debug.SetMemoryLimit(math.MaxInt64)
	return func() {
		debug.SetMemoryLimit(limit)
		debug.SetGCPercent(percent)
	}
}

// emptyPools collects garbage twice, because an item in a sync.Pool survives one collection.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// costOf returns the cost of one call of f. It reads the heap counters closest to the call, because reading the
// other counters allocates.
func costOf(f func()) Cost {
	var heapBefore, heapAfter runtime.MemStats
	readBefore, writtenBefore := copiedBytes()
	goroutinesBefore := startedGoroutines()
	runtime.ReadMemStats(&heapBefore)
	f()
	runtime.ReadMemStats(&heapAfter)
	goroutinesAfter := startedGoroutines()
	readAfter, writtenAfter := copiedBytes()
	return Cost{
		Allocations:  int64(heapAfter.Mallocs - heapBefore.Mallocs),
		Bytes:        int64(heapAfter.TotalAlloc - heapBefore.TotalAlloc),
		Goroutines:   goroutinesAfter - goroutinesBefore,
		BytesRead:    readAfter - readBefore,
		BytesWritten: writtenAfter - writtenBefore,
	}
}

func startedGoroutines() int64 {
	samples := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64())
}

// copiedBytes returns the bytes that the system calls of this process have read and written, or zeros if unknown.
func copiedBytes() (read, written int64) {
	counters, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return 0, 0
	}
	if _, err := fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read, &written); err != nil {
		return 0, 0
	}
	return read, written
}
