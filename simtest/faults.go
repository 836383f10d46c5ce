package simtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// faultCounts counts the faults that a world has had.
type faultCounts struct {
	mu     sync.Mutex // guards n
	counts map[string]int
}

// countFault counts one. Any goroutine may call it.
func (w *World) countFault(format string, args ...any) {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	if w.faults.counts == nil {
		w.faults.counts = map[string]int{}
	}
	w.faults.counts[fmt.Sprintf(format, args...)]++
}

// Coverage is the faults with their numbers, in one line that test/scripts/sim.sh adds
// up over many worlds.
func (w *World) Coverage() string {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(w.faults.counts)) {
		out = append(out, fmt.Sprintf("%s=%d", name, w.faults.counts[name]))
	}
	return "coverage: " + strings.Join(out, "; ")
}

// hadClockJump reports whether a node's time may have leapt between two moments: its
// clock was set, or had been and was believed later.
func (ns *nodeSet) hadClockJump(from, to time.Time) bool {
	return slices.ContainsFunc(ns.clockJumps, func(at time.Time) bool {
		return at.Before(to) && at.Add(clockJumpWindow).After(from)
	})
}

// clockJumpWindow is longer than a node doubts a wall clock that has leapt; a start
// believes it at once.
const clockJumpWindow = 30 * time.Hour
