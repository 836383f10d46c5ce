// Package sample logs each run of its tests. What measurements.sh searches for is in comments, so it needs no other package.
package sample

import (
	"fmt"
	"os"
	"runtime"
	"testing"
)

func logRun(t *testing.T) {
	f, _ := os.OpenFile("ran", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	defer f.Close()
	fmt.Fprintf(f, "%s/%d ", t.Name(), runtime.GOMAXPROCS(0))
}

func TestCount(t *testing.T) { logRun(t) }

func TestMemory(t *testing.T) {
	logRun(t) // measure.Allocations
	if runtime.GOMAXPROCS(0) == 2 {
		t.Error("over budget")
	}
}

func TestMemoryless(t *testing.T) {
	logRun(t)
}

func helper() {
	// measure.Allocations
}

func TestDuration(t *testing.T) {
	logRun(t) // time.Since()
}
