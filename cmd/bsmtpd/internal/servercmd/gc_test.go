package servercmd

import (
	"runtime"
	"testing"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func TestGOGCOverridesTheSetting(t *testing.T) {
	for _, c := range []struct {
		environ []string
		tuned   bool
	}{
		{nil, true},
		{[]string{"GOGC="}, true},
		{[]string{"GOGC=200"}, false},
		{[]string{"GOGC=off", "GOMEMLIMIT=96MiB"}, false},
		{[]string{"GOMEMLIMIT=96MiB"}, true},
	} {
		percents := make(chan int, 1)
		startGCTuner(cli.NewApp(nil, nil, nil, c.environ), 75, func(percent int) int {
			select {
			case percents <- percent:
			default:
			}
			return 0
		})
		if tuned := len(percents) > 0; tuned != c.tuned {
			t.Errorf("%v: the setting counts: %t", c.environ, tuned)
		}
	}
}

func TestGCPercentKeepsMinimumHeadroom(t *testing.T) {
	for inUse, want := range map[uint64]int{0: 400, 1 << 20: 400, 8 << 20: 200, 16 << 20: 100, 20 << 20: 80, 24 << 20: 75, 1 << 30: 75} {
		if got := gcPercent(75, minHeadroom, inUse); got != want {
			t.Errorf("%d MiB in use: %d %%, want %d", inUse>>20, got, want)
		}
	}
}

func TestHeadroomGrowsWithAllocationRate(t *testing.T) {
	for perSecond, want := range map[uint64]uint64{0: 16, 150: 16, 300: 48, 600: 96, 1 << 20: 96} { // MiB
		if got := headroomFor(perSecond<<20, time.Second) >> 20; got != want {
			t.Errorf("%d MiB a second: %d MiB may lie, want %d", perSecond, got, want)
		}
	}
}

func TestThePercentageFollowsTheMemoryInUse(t *testing.T) {
	runtime.GC() // reset the live heap size left by other tests
	const minPercent = 20
	percents := make(chan int, 100)
	startGCTuner(cli.NewApp(nil, nil, nil, nil), minPercent, func(percent int) int {
		percents <- percent
		return 0
	})
	ballast := make([]byte, 64<<20)
	runtime.GC()
	for <-percents != minPercent {
		runtime.GC()
	}
	runtime.KeepAlive(ballast)
}
