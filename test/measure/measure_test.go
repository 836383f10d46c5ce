package measure_test

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"testing/synctest"

	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

const blockBytes = 1 << 20

type block [blockBytes]byte

// sink makes allocations escape to the heap.
var sink *block

// blocks rounds a number of bytes to whole blocks.
func blocks(bytes int64) int64 { return (bytes + blockBytes/2) / blockBytes }

func TestWarmReturnsTheLeastCostAfterTheFirstCall(t *testing.T) {
	tier.NoRace(t)
	counts := []int{0, 5, 3, 2, 2, 4}
	got := measure.Warm(t, len(counts)-1, func() {
		for range counts[0] {
			sink = new(block)
		}
		counts = counts[1:]
	})
	if got.Allocations != 2 || got.Bytes != 2*blockBytes || len(counts) != 0 {
		t.Errorf("got %+v with %d calls missing, want 2 blocks", got, len(counts))
	}
}

func TestPoolsHaveADefinedState(t *testing.T) {
	tier.NoRace(t)
	pool := sync.Pool{New: func() any { return new(block) }}
	use := func() { pool.Put(pool.Get()) }
	if got := measure.Warm(t, 3, use); got.Bytes != 0 {
		t.Errorf("Warm returned %d bytes, want 0", got.Bytes)
	}
	if got := measure.Cold(t, 3, use); blocks(got.Bytes) != 1 {
		t.Errorf("Cold returned %d bytes, want one block", got.Bytes)
	}
}

func TestConditionsAreFixedAndRestored(t *testing.T) {
	const processors, percent, memoryLimit = 3, 1, 8 * blockBytes
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(processors))
	defer debug.SetGCPercent(debug.SetGCPercent(percent))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(memoryLimit))
	t.Run("measurement", func(t *testing.T) {
		check := func() {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for range 16 {
				sink = new(block)
			}
			runtime.ReadMemStats(&after)
			if n := after.NumGC - before.NumGC; n != 0 || runtime.GOMAXPROCS(0) != 1 {
				t.Errorf("%d collections and %d processors, want 0 and 1", n, runtime.GOMAXPROCS(0))
			}
		}
		measure.Cold(t, 1, check)
		measure.Warm(t, 1, check)
	})
	got := [...]int64{int64(runtime.GOMAXPROCS(0)), int64(debug.SetGCPercent(percent)), debug.SetMemoryLimit(-1)}
	if want := [...]int64{processors, percent, memoryLimit}; got != want {
		t.Errorf("GOMAXPROCS, GOGC and GOMEMLIMIT are %v, want %v", got, want)
	}
}

func TestGoroutinesAreCountedInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := measure.Warm(t, 3, func() {
			for range 6 {
				go func() {}()
			}
			synctest.Wait()
		})
		if n := got.Per(2).Goroutines; n != 3 {
			t.Errorf("%d goroutines per operation, want 3", n)
		}
	})
}

func TestSystemCallBytesAreCounted(t *testing.T) {
	if _, err := os.ReadFile("/proc/self/io"); err != nil {
		t.Skip(err)
	}
	file, err := os.Create(t.TempDir() + "/file")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	data := make([]byte, 2*blockBytes)
	got := measure.Cold(t, 1, func() {
		if _, err := file.Write(data); err != nil {
			t.Error(err)
		}
		if _, err := file.ReadAt(data[:blockBytes], 0); err != nil {
			t.Error(err)
		}
	})
	if blocks(got.BytesRead) != 1 || blocks(got.BytesWritten) != 2 {
		t.Errorf("got %+v, want one block read and two written", got)
	}
}

func TestLiveHeapExcludesGarbageAndPools(t *testing.T) {
	var pool sync.Pool
	sink = nil
	before := measure.LiveHeap(t)
	pool.Put(new(block))
	for range 3 {
		sink = new(block)
	}
	if grown := measure.LiveHeap(t) - before; blocks(grown) != 1 {
		t.Errorf("the heap grew by %d bytes, want one block", grown)
	}
	runtime.KeepAlive(&pool)
}

func TestAParallelTestCannotMeasure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			if recover() == nil {
				t.Error("Cold did not panic")
			}
		}()
		measure.Cold(t, 1, func() {})
	})
}

// failureRecorder is a test that records a failure instead of reporting it.
type failureRecorder struct {
	testing.TB
	failed bool
}

func (r *failureRecorder) Errorf(string, ...any) { r.failed = true }

func TestAtMostFailsAboveTheLimit(t *testing.T) {
	for got, want := range map[int64]bool{10: false, 11: !tier.Race} {
		r := &failureRecorder{TB: t}
		measure.AtMost(r, "figure", got, 10)
		if r.failed != want {
			t.Errorf("%d with a limit of 10: failed is %v, want %v", got, r.failed, want)
		}
	}
}
