package learned

import (
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

var seed = flag.Uint64("seed", tier.Pick[uint64](1, 1, 0), "seed of the random tests; 0 picks a new one for each test")

func newRand(t *testing.T) *rand.Rand {
	s := *seed
	if s == 0 {
		s = uint64(time.Now().UnixNano())
	}
	t.Logf("-seed %d", s)
	return rand.New(rand.NewPCG(s, 1))
}
