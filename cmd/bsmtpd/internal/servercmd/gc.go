package servercmd

import (
	"runtime"
	"runtime/metrics"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// minHeadroom may lie in memory before it is collected, however little is in use. A node
// with 64 senders has 8 MiB in use: by percent alone it collected 40 times a second, for a
// fifth of its processor time.
const minHeadroom = 16 << 20

// Large messages leave that much in a few hundredths of a second. So what comes in targetGCInterval may lie, too, up to
// maxHeadroom: a collection costs the same however much of it there is.
const (
	targetGCInterval = time.Second / 6
	maxHeadroom      = 96 << 20
)

// startGCTuner says how much garbage may lie in memory, unless the environment does: a
// percentage of what is in use, and minHeadroom at least. set is debug.SetGCPercent,
// which is of the process, and a node is not one: tests have several in one process.
func startGCTuner(a *cli.App, percent int, setPercent func(percent int) int) {
	if a.Getenv("GOGC") == "" {
		(&gcTuner{minPercent: percent, setPercent: setPercent}).adjust()
	}
}

// gcTuner changes the runtime's percentage after each collection. Doing so now and then
// would let a node whose load has just begun take several times its memory.
type gcTuner struct {
	minPercent, percent int
	setPercent          func(percent int) int

	lastGC    time.Time // of the collection before
	allocated uint64    // bytes that were allocated until then
}

func (t *gcTuner) adjust() {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(heap)
	inUse, allocated := heap[0].Value.Uint64(), heap[1].Value.Uint64()
	headroom := headroomFor(allocated-t.allocated, time.Since(t.lastGC))
	t.lastGC, t.allocated = time.Now(), allocated
	if percent := gcPercent(t.minPercent, headroom, inUse); percent != t.percent {
		t.setPercent(percent)
		t.percent = percent
	}
	// The next collection finds that nobody has this.
	runtime.AddCleanup(new(gcTuner), (*gcTuner).adjust, t)
}

// headroomFor is how much may lie where so much came in a time, in steps of minHeadroom.
func headroomFor(allocated uint64, elapsed time.Duration) uint64 {
	expected := min(maxHeadroom, float64(allocated)*targetGCInterval.Seconds()/max(elapsed, time.Millisecond).Seconds())
	return max(1, uint64(expected/minHeadroom)) * minHeadroom
}

// gcPercent is least, or what garbage is of the memory in use, in steps of 10:
// each change stops the process for a moment.
func gcPercent(minPercent int, headroom, inUse uint64) int {
	return max(minPercent, int(headroom*10/max(inUse, minHeadroom/4))*10)
}
