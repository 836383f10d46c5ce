package fulldisk

import (
	"sync/atomic"
	"time"
)

// Stopwatch measures how long an operation has been running, so that other goroutines can detect a stall.
type Stopwatch struct{ since atomic.Pointer[time.Time] }

// Start marks the start of an operation. Only one goroutine may call Start and Stop.
func (s *Stopwatch) Start() { now := time.Now(); s.since.Store(&now) }

// Stop marks the end of the operation.
func (s *Stopwatch) Stop() { s.since.Store(nil) }

// HasRunFor reports whether an operation is running and started at least d ago.
func (s *Stopwatch) HasRunFor(d time.Duration) bool {
	t := s.since.Load()
	return t != nil && time.Since(*t) >= d
}
