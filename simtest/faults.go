package simtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// faultCounts counts the injected faults by description.
type faultCounts struct {
	mu     sync.Mutex // guards counts
	counts map[string]int
}

// countFault counts one occurrence of the described fault. It is safe for concurrent use.
func (w *World) countFault(format string, args ...any) {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	if w.faults.counts == nil {
		w.faults.counts = map[string]int{}
	}
	w.faults.counts[fmt.Sprintf(format, args...)]++
}

// Coverage returns the fault counts as one line, which test/scripts/sim.sh sums over many runs.
func (w *World) Coverage() string {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(w.faults.counts)) {
		out = append(out, fmt.Sprintf("%s=%d", name, w.faults.counts[name]))
	}
	return "coverage: " + strings.Join(out, "; ")
}

// hadClockJump reports whether a node's time may have jumped in the given interval. Either its wall clock was
// changed then, or it was changed earlier and the node adopted the new time only later.
func (ns *nodeSet) hadClockJump(from, to time.Time) bool {
	return slices.ContainsFunc(ns.clockJumps, func(at time.Time) bool {
		return at.Before(to) && at.Add(clockJumpWindow).After(from)
	})
}

// clockJumpWindow exceeds the time for which a running node distrusts a wall clock that has jumped. A node that
// starts adopts the wall clock immediately.
const clockJumpWindow = 30 * time.Hour
