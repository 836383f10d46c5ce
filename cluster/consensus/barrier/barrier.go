// Package barrier limits the rate of Raft read barriers. Callers that need current state before they reject
// something permanently share one barrier through [Shared].
package barrier

import (
	"context"
	"time"

	"bsmtpd/mail"
)

// maxStaleness is how old a node's state may be when it rejects something permanently, and how long the result of a
// barrier is reused. It limits the cost of clients that try unknown domains to one log entry per interval.
const maxStaleness = time.Second

// Shared shares one read barrier among callers that must not act on outdated state.
type Shared struct {
	barrier func(context.Context) error // see cluster.Node.Barrier
	sem     chan struct{}               // lock held by the caller that runs the barrier

	lastAttempt time.Time // time of the latest barrier; guarded by sem
	lastErr     error     // its result; guarded by sem
}

// New returns a Shared that calls barrier at most once per second.
func New(barrier func(context.Context) error) *Shared {
	return &Shared{barrier: barrier, sem: make(chan struct{}, 1)}
}

// Wait blocks until this node has applied everything that the cluster had committed maxStaleness ago.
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
		s.lastAttempt = time.Now() // a failure reflects the present, and may have taken long
	}
	return s.lastErr
}
