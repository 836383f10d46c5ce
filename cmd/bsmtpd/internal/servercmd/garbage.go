package servercmd

import (
	"runtime"
	"runtime/metrics"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// leastGarbage may lie in memory before it is collected, however little is in use. A node
// with 64 senders has 8 MiB in use: by percent alone it collected 40 times a second, for a
// fifth of its processor time.
const leastGarbage = 16 << 20

// Large messages leave that much in a few hundredths of a second. So what comes in garbageTime may lie, too, up to
// mostGarbage: a collection costs the same however much of it there is.
const (
	garbageTime = time.Second / 6
	mostGarbage = 96 << 20
)

// collectAt says how much garbage may lie in memory, unless the environment does: a
// percentage of what is in use, and leastGarbage at least. set is debug.SetGCPercent,
// which is of the process, and a node is not one: tests have several in one process.
func collectAt(a *cli.App, percent int, set func(percent int) int) {
	if a.Getenv("GOGC") == "" {
		(&collector{least: percent, set: set}).adjust()
	}
}

// collector changes the runtime's percentage after each collection. Doing so now and then
// would let a node whose load has just begun take several times its memory.
type collector struct {
	least, now int
	set        func(percent int) int

	last time.Time // of the collection before
	made uint64    // bytes that were allocated until then
}

func (c *collector) adjust() {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(heap)
	inUse, made := heap[0].Value.Uint64(), heap[1].Value.Uint64()
	garbage := garbageAt(made-c.made, time.Since(c.last))
	c.last, c.made = time.Now(), made
	if percent := garbagePercent(c.least, garbage, inUse); percent != c.now {
		c.set(percent)
		c.now = percent
	}
	// The next collection finds that nobody has this.
	runtime.AddCleanup(new(collector), (*collector).adjust, c)
}

// garbageAt is how much may lie where so much came in a time, in steps of leastGarbage.
func garbageAt(made uint64, in time.Duration) uint64 {
	comes := min(mostGarbage, float64(made)*garbageTime.Seconds()/max(in, time.Millisecond).Seconds())
	return max(1, uint64(comes/leastGarbage)) * leastGarbage
}

// garbagePercent is least, or what garbage is of the memory in use, in steps of 10:
// each change stops the process for a moment.
func garbagePercent(least int, garbage, inUse uint64) int {
	return max(least, int(garbage*10/max(inUse, leastGarbage/4))*10)
}
