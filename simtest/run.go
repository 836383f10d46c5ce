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
	background sync.WaitGroup // what Go has begun
	done       chan struct{}  // closed when the story has ended
}

// Go does something beside the story. Where it sleeps it is by Pause.
func (r *testRun) Go(f func()) { r.background.Go(f) }

// SleepUnlessDone waits for a time; false: the story has ended meanwhile.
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

// Errorf fails the test and goes on. It says when in the world it was.
func (r *testRun) Errorf(format string, args ...any) {
	r.t.Helper()
	r.t.Errorf("%s: %s", r.Now(), fmt.Sprintf(format, args...))
}

// Fatalf fails the test and ends the story.
func (r *testRun) Fatalf(format string, args ...any) {
	r.t.Helper()
	r.t.Fatalf("%s: %s", r.Now(), fmt.Sprintf(format, args...))
}

// Now is the day and time in the world, which begins at day 0.
func (r *testRun) Now() string { return formatSimTime(time.Now()) }

func formatSimTime(t time.Time) string {
	d := t.Sub(simEpoch)
	return fmt.Sprintf("day %d %s", d/(24*time.Hour), simEpoch.Add(d).UTC().Format("15:04:05.000"))
}

// Logf writes into the journal what the story does.
func (r *testRun) Logf(format string, args ...any) {
	r.journal.add("story", fmt.Sprintf(format, args...))
}

func (r *testRun) must(action string, err error) {
	r.t.Helper()
	if err != nil {
		r.Fatalf("%s: %v", action, err)
	}
}

// reportViolation fails the story for a promise of doc/reference/guarantees.md.
func (r *testRun) reportViolation(guarantee int, format string, args ...any) {
	r.t.Helper()
	r.Errorf("promise %d: %s", guarantee, fmt.Sprintf(format, args...))
}
