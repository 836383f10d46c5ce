package machine

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

var (
	seed      = flag.Uint64("seed", 0, "the only seed to run; 0: several")
	runCount  = flag.Uint64("runs", tier.Seeds[uint64](20, 150, 500), "number of simulations in TestRandom")
	firstSeed = flag.Uint64("first", tier.Pick(1, 1, 1+rand.Uint64N(1e9)), "the seed of the first of them; the next one has the next seed")
)

// stepsPerRun is the number of random steps in one simulation.
const stepsPerRun = 250

// rareSeeds are runs in which the rarest command kinds succeed. They only shorten the search in TestRandom. After a
// change to the generators, replace them with the list that the test logs in the unit tier.
var rareSeeds = []uint64{24, 25, 32, 33, 40, 48, 56, 69, 78, 93, 119, 153, 496}

// maxSearchSeed is the last seed that TestRandom tries for a command kind that has not succeeded.
const maxSearchSeed = 1000

func seeds(n uint64) []uint64 {
	if *seed != 0 {
		return []uint64{*seed}
	}
	return seedRange(*firstSeed, n)
}

// seedRange returns n consecutive seeds.
func seedRange(first, n uint64) []uint64 {
	out := make([]uint64, n)
	for i := range out {
		out[i] = first + uint64(i)
	}
	return out
}

// TestRandom runs simulations with random commands and faults. A failing run prints its seed, and -seed N
// reproduces it exactly.
func TestRandom(t *testing.T) {
	tier.NoRace(t)
	start := time.Now()
	total := newStats()
	known, tried := knownKinds(t), map[uint64]bool{}
	run := func(s uint64) {
		st, err := runSimulation(s, stepsPerRun, nil)
		if err != nil {
			t.Errorf("seed %d: %v", s, err)
		}
		total.add(st)
		tried[s] = true
	}
	t.Logf("the first seed is %d", cmp.Or(*seed, *firstSeed))
	for _, s := range seeds(*runCount) {
		run(s)
	}
	// Add runs until every command kind has succeeded. Some kinds need many preceding steps, and each new kind
	// changes what every seed generates.
	neverSucceeded := func(kind uint64) bool { return total.kinds[kind] == total.refused[kind] }
	countMissing := func() (n int) {
		for kind := range known {
			if neverSucceeded(kind) {
				n++
			}
		}
		return n
	}
	var useful []uint64
	for _, s := range slices.Concat(rareSeeds, seedRange(1, maxSearchSeed)) {
		missing := countMissing()
		if missing == 0 || *seed != 0 || t.Failed() {
			break
		}
		if !tried[s] {
			run(s)
		}
		if countMissing() < missing {
			useful = append(useful, s)
		}
	}
	t.Logf("seeds for rareSeeds: %v", useful)
	t.Logf("%d runs, %.0f a minute; %s", len(tried), float64(len(tried))/time.Since(start).Minutes(), total)
	if *seed != 0 {
		return
	}
	for kind := range known {
		if total.kinds[kind] == 0 {
			t.Errorf("no simulation has proposed a command of kind %d", kind)
		}
		if neverSucceeded(kind) {
			t.Errorf("every command of kind %d was refused", kind)
		}
	}
}

// The same seed gives exactly the same run, unless a replica uses pebble (see newSimulation), whose flushes are not
// deterministic.
func TestSameSeedGivesSameRun(t *testing.T) {
	tier.NoRace(t)
	for s := uint64(1); s <= 8; s++ {
		a, b := newSimulation(s, nil), newSimulation(s, nil)
		for range stepsPerRun {
			a.step()
			b.step()
		}
		if len(a.log) != len(b.log) || a.node.hash() != b.node.hash() || a.clock != b.clock {
			t.Fatalf("seed %d gave two runs: %d and %d entries, rows %s and %s", s, len(a.log), len(b.log), a.node.hash(), b.node.hash())
		}
		a.close()
		b.close()
	}
}

func newStats() stats {
	return stats{kinds: map[uint64]int{}, refused: map[uint64]int{}, faults: map[string]int{}}
}

func (s *stats) add(o stats) {
	s.entries += o.entries
	for k, n := range o.kinds {
		s.kinds[k] += n
	}
	for k, n := range o.refused {
		s.refused[k] += n
	}
	for k, n := range o.faults {
		s.faults[k] += n
	}
}

// String summarizes the commands and faults that the runs have covered.
func (s stats) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d entries\ncommands by kind (refused):", s.entries)
	for _, k := range slices.Sorted(maps.Keys(s.kinds)) {
		fmt.Fprintf(&b, " %d: %d (%d)", k, s.kinds[k], s.refused[k])
	}
	for _, k := range slices.Sorted(maps.Keys(s.faults)) {
		fmt.Fprintf(&b, "\n%7d %s", s.faults[k], k)
	}
	return b.String()
}
