package simtest

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// testRun is what all parts of a World share: failure reporting, the journal and background goroutines.
type testRun struct {
	t       testing.TB
	journal *journal
	beside  sync.WaitGroup // what Go has begun
	over    chan struct{}  // closed when the story has ended
}

// Go does something beside the story. Where it sleeps it is by Pause.
func (r *testRun) Go(f func()) { r.beside.Go(f) }

// Pause waits for a time; false: the story has ended meanwhile.
func (r *testRun) Pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-r.over:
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
func (r *testRun) Now() string { return day(time.Now()) }

func day(t time.Time) string {
	d := t.Sub(beginning)
	return fmt.Sprintf("day %d %s", d/(24*time.Hour), beginning.Add(d).UTC().Format("15:04:05.000"))
}

// Note writes into the journal what the story does.
func (r *testRun) Note(format string, args ...any) {
	r.journal.add("story", fmt.Sprintf(format, args...))
}

func (r *testRun) ok(what string, err error) {
	r.t.Helper()
	if err != nil {
		r.Fatalf("%s: %v", what, err)
	}
}

// breaks fails the story for a promise of doc/reference/guarantees.md.
func (r *testRun) breaks(promise int, format string, args ...any) {
	r.t.Helper()
	r.Errorf("promise %d: %s", promise, fmt.Sprintf(format, args...))
}
