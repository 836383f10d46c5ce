// Package barrier limits the rate of Raft read barriers. Callers that need current state before they reject
// something permanently share one barrier through [Shared].
package barrier

import (
	"context"
	"time"

	"bsmtpd/mail"
)

// maxStaleness is how old what a node knows may be where it refuses something for good, and
// how long it goes by what became of the last try to find out. It bounds what clients
// who ask for nobody's domains cost: one entry of the log in this time.
const maxStaleness = time.Second

// Shared lets those wait who must not go by what this node knew before the others
// changed it.
type Shared struct {
	barrier func(context.Context) error // see cluster.Node.Barrier
	sem     chan struct{}               // taken by the one who asks; the others wait for it

	lastAttempt time.Time // of the newest try; guarded by turn
	lastErr     error     // of that; guarded by turn
}

// New returns a Shared that calls barrier at most once per second.
func New(barrier func(context.Context) error) *Shared {
	return &Shared{barrier: barrier, sem: make(chan struct{}, 1)}
}

// Wait returns when this node knows what was known in the cluster maxStaleness ago.
func (s *Shared) Wait(ctx context.Context) error {
	select {
	case s.sem <- struct{}{}:
	case <-ctx.Done():
		return &mail.Error{Op: "wait for the other nodes", Kind: mail.Unavailable, Err: ctx.Err()}
	}
	defer func() { <-s.sem }()
	if !s.lastAttempt.IsZero() && time.Since(s.lastAttempt) < maxStaleness {
		return s.lastErr
	}
	s.lastAttempt = time.Now()
	if s.lastErr = s.barrier(ctx); s.lastErr != nil {
		s.lastAttempt = time.Now() // a failed one says how it is now, and may have taken long
	}
	return s.lastErr
}
