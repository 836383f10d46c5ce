package stress

import (
	"flag"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// patience is how long a test waits for what must come. Nothing here is a
// measurement: a slow machine may take its time.
const patience = 5 * time.Minute

var (
	seedFlag = flag.Uint64("seed", tier.Pick[uint64](1, 1, 0), "seed of the random choices; 0 picks a new one")
	kills    = flag.Int("kills", tier.Pick(10, 10, 30), "how often TestKilled… kills the server")
	binary   = flag.String("bin", "", "the program; empty: it is built")
	verbose  = flag.Bool("servers", false, "show the servers' logs even where a test passes")
)

var (
	scratch string // of the whole run; removed at its end
	ports   harness.Ports
	seed    uint64
)

func TestMain(m *testing.M) {
	flag.Parse()
	seed = *seedFlag
	if seed == 0 {
		seed = rand.Uint64N(1_000_000) + 1
	}
	os.Exit(harness.Scratch(func(dir string) int {
		scratch = dir
		return m.Run()
	}))
}

// chance is a stream of chance of its own for each part of a test.
func chance(part uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, part)) }

// built is the program, made once.
var built = sync.OnceValues(func() (string, error) {
	if *binary != "" {
		return *binary, nil
	}
	return harness.Program(scratch)
})

func program(t testing.TB) string {
	t.Helper()
	bin, err := built()
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// until asks again until it is so. what names it if it never is.
func until(t testing.TB, what string, so func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !so(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %s: %s", patience, what)
		}
	}
}
