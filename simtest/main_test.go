package simtest

import (
	"flag"
	"math/rand/v2"
	"runtime/debug"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

var (
	worldsFlag = flag.Uint64("worlds", 0, "number of seeds in TestWorld and TestClusterWorld; 0: as the test tier says")
	fromFlag   = flag.Uint64("from", tier.Pick(1, 1, 1+rand.Uint64N(1e9)), "first seed of the random simulations; random in the long tier")
	daysFlag   = flag.Float64("days", 0, "average number of simulated days with faults; 0: as the test tier says")
	seedFlag   = flag.Uint64("seed", 0, "the only seed to run, in tests that run several; 0: all")
)

// The amount of work in the longer scenarios.
var (
	timeOffline          = orUnderRace(tier.Pick[time.Duration](5, 8*24, 8*24), 5) * time.Hour // how long a customer's mail stays queued
	outboundLifetimeDays = orUnderRace(tier.Pick(1, 1, 5), 1)                                  // the queue lifetime of outbound mail
	powerFailureSeeds    = orUnderRace(tier.Seeds[uint64](1, 8, 8), tier.Seeds[uint64](1, 1, 2))
)

func TestMain(m *testing.M) {
	time.Local = time.UTC   // digests are due at a local time, and a seed must give the same run in every zone
	debug.SetGCPercent(400) // a simulation has a small heap and allocates a lot
	// A finished simulation stays reachable for one more collection, so without a limit the heap
	// target grows with every cycle.
	debug.SetMemoryLimit(2 << 30)
	m.Run()
}

// orUnderRace returns normal, or reduced under the race detector, which makes simulated time about
// ten times as expensive.
func orUnderRace[T any](normal, reduced T) T {
	if tier.Race {
		return reduced
	}
	return normal
}

// seeds returns n seeds from that of the -from flag, or only that of the -seed flag.
func seeds(n uint64) []uint64 {
	if *seedFlag != 0 {
		return []uint64{*seedFlag}
	}
	var out []uint64
	for i := range n {
		out = append(out, *fromFlag+i)
	}
	return out
}

// worldSeeds returns the seeds of a random simulation: n of them, unless the flags say otherwise.
func worldSeeds(n uint64) []uint64 {
	if *worldsFlag != 0 {
		n = *worldsFlag
	}
	return seeds(n)
}

// fastForward is like Sleep, for a single node. An idle node costs seconds of CPU time per simulated
// day, so below the long tier it runs only in the last hour.
func (w *World) fastForward(d time.Duration) {
	w.t.Helper()
	end := time.Now().Add(d)
	if d > time.Hour && tier.Pick(true, true, false) {
		w.Stop()
		w.Sleep(d - time.Hour)
		w.Start()
	}
	w.Sleep(time.Until(end))
}

// faultDuration returns how long a simulation injects faults: between a third of the average and five
// times the average. The -days flag overrides the average.
func faultDuration(seed uint64, average time.Duration) time.Duration {
	if *daysFlag > 0 {
		average = time.Duration(*daysFlag * float64(24*time.Hour))
	}
	rng := randSource(seed).stream("life")
	return min(average/3+time.Duration(rng.ExpFloat64()*float64(average)*2/3), 5*average)
}
