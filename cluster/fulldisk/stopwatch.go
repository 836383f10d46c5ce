package fulldisk

import (
	"sync/atomic"
	"time"
)

// Stopwatch is a time in which something is done that ends, or does not.
type Stopwatch struct{ since atomic.Pointer[time.Time] }

// Start and End are called by one goroutine.
func (s *Stopwatch) Start() { now := time.Now(); s.since.Store(&now) }

// Stop ends it.
func (s *Stopwatch) Stop() { s.since.Store(nil) }

// HasRunFor reports whether it has lasted for so long.
func (s *Stopwatch) HasRunFor(d time.Duration) bool {
	t := s.since.Load()
	return t != nil && time.Since(*t) >= d
}
