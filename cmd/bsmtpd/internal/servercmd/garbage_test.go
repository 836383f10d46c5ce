package servercmd

import (
	"runtime"
	"testing"
	"time"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// What the operator puts into the environment wins over the setting.
func TestTheEnvironmentSaysWhenGarbageIsCollected(t *testing.T) {
	for _, c := range []struct {
		environ []string
		ours    bool
	}{
		{nil, true},
		{[]string{"GOGC="}, true},
		{[]string{"GOGC=200"}, false},
		{[]string{"GOGC=off", "GOMEMLIMIT=96MiB"}, false},
		{[]string{"GOMEMLIMIT=96MiB"}, true},
	} {
		said := make(chan int, 1)
		collectAt(cli.NewApp(nil, nil, nil, c.environ), 75, func(percent int) int {
			select {
			case said <- percent:
			default:
			}
			return 0
		})
		if ours := len(said) > 0; ours != c.ours {
			t.Errorf("%v: the setting counts: %t", c.environ, ours)
		}
	}
}

func TestALittleGarbageMayAlwaysLie(t *testing.T) {
	for inUse, want := range map[uint64]int{0: 400, 1 << 20: 400, 8 << 20: 200, 16 << 20: 100, 20 << 20: 80, 24 << 20: 75, 1 << 30: 75} {
		if got := garbagePercent(75, leastGarbage, inUse); got != want {
			t.Errorf("%d MiB in use: %d %%, want %d", inUse>>20, got, want)
		}
	}
}

func TestMoreGarbageMayLieWhileItComesFast(t *testing.T) {
	for perSecond, want := range map[uint64]uint64{0: 16, 150: 16, 300: 48, 600: 96, 1 << 20: 96} { // MiB
		if got := garbageAt(perSecond<<20, time.Second) >> 20; got != want {
			t.Errorf("%d MiB a second: %d MiB may lie, want %d", perSecond, got, want)
		}
	}
}

func TestThePercentageFollowsTheMemoryInUse(t *testing.T) {
	runtime.GC() // forgets what other tests had in use
	const least = 20
	said := make(chan int, 100)
	collectAt(cli.NewApp(nil, nil, nil, nil), least, func(percent int) int {
		said <- percent
		return 0
	})
	much := make([]byte, 64<<20)
	runtime.GC()
	for <-said != least {
		runtime.GC()
	}
	runtime.KeepAlive(much)
}
