package simtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// tally counts the faults that a world has had.
type tally struct {
	mu sync.Mutex // guards n
	n  map[string]int
}

// fault counts one. Any goroutine may call it.
func (w *World) fault(format string, args ...any) {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	if w.faults.n == nil {
		w.faults.n = map[string]int{}
	}
	w.faults.n[fmt.Sprintf(format, args...)]++
}

// Coverage is the faults with their numbers, in one line that test/scripts/sim.sh adds
// up over many worlds.
func (w *World) Coverage() string {
	w.faults.mu.Lock()
	defer w.faults.mu.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(w.faults.n)) {
		out = append(out, fmt.Sprintf("%s=%d", name, w.faults.n[name]))
	}
	return "coverage: " + strings.Join(out, "; ")
}

// leapt reports whether a node's time may have leapt between two moments: its
// clock was set, or had been and was believed later.
func (ns *nodeSet) leapt(from, to time.Time) bool {
	return slices.ContainsFunc(ns.leaps, func(at time.Time) bool {
		return at.Before(to) && at.Add(leapDoubt).After(from)
	})
}

// leapDoubt is longer than a node doubts a wall clock that has leapt; a start
// believes it at once.
const leapDoubt = 30 * time.Hour
