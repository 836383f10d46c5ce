// Package barrier limits the rate of Raft read barriers. Callers that need current state before they reject
// something permanently share one barrier through [Shared].
package barrier

import (
	"context"
	"time"

	"bsmtpd/mail"
)

// freshFor is how old what a node knows may be where it refuses something for good, and
// how long it goes by what became of the last try to find out. It bounds what clients
// who ask for nobody's domains cost: one entry of the log in this time.
const freshFor = time.Second

// Shared lets those wait who must not go by what this node knew before the others
// changed it.
type Shared struct {
	barrier func(context.Context) error // see cluster.Node.Barrier
	turn    chan struct{}               // taken by the one who asks; the others wait for it

	began time.Time // of the newest try; guarded by turn
	err   error     // of that; guarded by turn
}

// New returns a Shared that calls barrier at most once per second.
func New(barrier func(context.Context) error) *Shared {
	return &Shared{barrier: barrier, turn: make(chan struct{}, 1)}
}

// Wait returns when this node knows what was known in the cluster freshFor ago.
func (f *Shared) Wait(ctx context.Context) error {
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return &mail.Error{Op: "wait for the other nodes", Kind: mail.Unavailable, Err: ctx.Err()}
	}
	defer func() { <-f.turn }()
	if !f.began.IsZero() && time.Since(f.began) < freshFor {
		return f.err
	}
	f.began = time.Now()
	if f.err = f.barrier(ctx); f.err != nil {
		f.began = time.Now() // a failed one says how it is now, and may have taken long
	}
	return f.err
}
