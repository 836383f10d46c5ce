package servercmd

import (
	"runtime"
	"runtime/metrics"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// minHeadroom is the number of bytes of garbage allowed between collections, however small the live heap is. A node
// with 64 senders has a live heap of 8 MiB. With a fixed percentage it would collect 40 times a second, using a
// fifth of its CPU time.
const minHeadroom = 16 << 20

// Large messages use up minHeadroom in a few hundredths of a second. The headroom therefore grows to the amount
// allocated in targetGCInterval, up to maxHeadroom. A collection costs the same however much garbage there is.
const (
	targetGCInterval = time.Second / 6
	maxHeadroom      = 96 << 20
)

// startGCTuner starts tuning the garbage collector, unless GOGC is set. The heap may then grow between collections
// by the given percentage of the live heap, and by at least minHeadroom. Outside tests, setPercent is
// debug.SetGCPercent. That setting is process-wide, so it does not belong in package node: tests run several nodes
// in one process.
func startGCTuner(a *cli.App, percent int, setPercent func(percent int) int) {
	if a.Getenv("GOGC") == "" {
		(&gcTuner{minPercent: percent, setPercent: setPercent}).adjust()
	}
}

// gcTuner adjusts the runtime's GC percentage after every collection. With only periodic adjustments, a node that
// has just come under load could use several times its normal memory.
type gcTuner struct {
	minPercent, percent int
	setPercent          func(percent int) int

	lastGC    time.Time // time of the previous collection
	allocated uint64    // total bytes allocated as of lastGC
}

func (t *gcTuner) adjust() {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(heap)
	// The runtime applies the percentage to stacks and global variables too.
	inUse := heap[0].Value.Uint64() + heap[1].Value.Uint64() + heap[2].Value.Uint64()
	allocated := heap[3].Value.Uint64()
	headroom := headroomFor(allocated-t.allocated, time.Since(t.lastGC))
	t.lastGC, t.allocated = time.Now(), allocated
	if percent := gcPercent(t.minPercent, headroom, inUse); percent != t.percent {
		t.setPercent(percent)
		t.percent = percent
	}
	// The new object is unreachable, so its cleanup calls adjust again after the next collection.
	runtime.AddCleanup(new(gcTuner), (*gcTuner).adjust, t)
}

// headroomFor returns the bytes of garbage to allow at the given allocation rate, as a multiple of minHeadroom.
func headroomFor(allocated uint64, elapsed time.Duration) uint64 {
	expected := min(maxHeadroom, float64(allocated)*targetGCInterval.Seconds()/max(elapsed, time.Millisecond).Seconds())
	return max(1, uint64(expected/minHeadroom)) * minHeadroom
}

// gcPercent returns headroom as a percentage of the live heap, but at least minPercent. It rounds down to a
// multiple of 10, because every change of the setting briefly pauses the process.
func gcPercent(minPercent int, headroom, inUse uint64) int {
	return max(minPercent, int(headroom*10/max(inUse, minHeadroom/4))*10)
}
