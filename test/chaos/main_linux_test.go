package chaos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

// patience is how long a test waits for what must come. Nothing here is a
// measurement: a slow machine may take its time.
const patience = 3 * time.Minute

var (
	seedFlag = flag.Uint64("seed", tier.Pick[uint64](1, 1, 0), "seed of the random choices; 0 picks a new one")
	minutes  = flag.Float64("minutes", tier.Pick(0.4, 0.4, 5), "how long the nemesis is at work")
	size     = flag.Int("nodes", 3, "nodes of the cluster: 1, 3 or 5")
	only     = flag.String("faults", "", "faults that the nemesis may choose, with commas between; empty: all")
	binary   = flag.String("bin", "", "the program; empty: it is built")
	keep     = flag.Bool("keep", false, "keep data directories and logs where the test passes, too")
)

var (
	none error  // why there can be no networks here
	home string // of the whole run: the program, disks and logs
	seed uint64
)

// prefix begins the names of the folders of runs; the process's ID follows.
const prefix = "bsmtpd-chaos-"

func TestMain(m *testing.M) {
	if tier.Pick(true, false, false) {
		os.Exit(m.Run()) // every test skips, so no namespaces are needed
	}
	flag.Parse()
	code, run, err := netns.Enter()
	if !run {
		os.Exit(code)
	}
	none = err
	seed = *seedFlag
	if seed == 0 {
		seed = rand.Uint64N(1_000_000) + 1
	}
	if home, err = harness.Home(prefix, 0o700); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code = m.Run()
	os.RemoveAll(home)
	os.Exit(code)
}

// chance is a stream of chance of its own for each part of a test.
func chance(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }

// built is the program, made once.
var built = sync.OnceValues(func() (string, error) {
	if *binary != "" {
		return *binary, nil
	}
	return harness.Program(home)
})

// until asks again until it is so. what names it if it never is.
func until(t testing.TB, what string, so func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !so(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %s: %s", patience, what)
		}
	}
}
