package simtest

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// testRun is what all parts of a World share: failure reporting, the journal and background goroutines.
type testRun struct {
	t          testing.TB
	journal    *journal
	background sync.WaitGroup // goroutines started by the Go method
	done       chan struct{}  // closed when the scenario has ended
}

// Go runs f in a background goroutine. To sleep, f must use SleepUnlessDone.
func (r *testRun) Go(f func()) { r.background.Go(f) }

// SleepUnlessDone sleeps for d and returns true, or returns false as soon as the scenario ends.
func (r *testRun) SleepUnlessDone(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-r.done:
		return false
	}
}

// Errorf is like testing.TB.Errorf, but prefixes the simulated time.
func (r *testRun) Errorf(format string, args ...any) {
	r.t.Helper()
	r.t.Errorf("%s: %s", r.Now(), fmt.Sprintf(format, args...))
}

// Fatalf is like testing.TB.Fatalf, but prefixes the simulated time.
func (r *testRun) Fatalf(format string, args ...any) {
	r.t.Helper()
	r.t.Fatalf("%s: %s", r.Now(), fmt.Sprintf(format, args...))
}

// Now returns the simulated day and time. A simulation starts on day 0.
func (r *testRun) Now() string { return formatSimTime(time.Now()) }

func formatSimTime(t time.Time) string {
	d := t.Sub(simEpoch)
	return fmt.Sprintf("day %d %s", d/(24*time.Hour), simEpoch.Add(d).UTC().Format("15:04:05.000"))
}

// Logf records a step of the scenario in the journal.
func (r *testRun) Logf(format string, args ...any) {
	r.journal.add("story", fmt.Sprintf(format, args...))
}

func (r *testRun) must(action string, err error) {
	if err != nil {
		r.t.Helper()
		r.Fatalf("%s: %v", action, err)
	}
}

// reportViolation fails the test for violating the numbered simulation invariant of doc/reference/guarantees.md.
func (r *testRun) reportViolation(guarantee int, format string, args ...any) {
	r.t.Helper()
	r.Errorf("invariant %d: %s", guarantee, fmt.Sprintf(format, args...))
}
