package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// component is a named service that runs until its context is canceled.
type component struct {
	name string
	run  func(context.Context) error
}

// tier is a group of components that start and stop together.
type tier []component

// runTiers runs all tiers until ctx is canceled or a component fails, and then stops the tiers in order. This lets
// the listeners stop before delivery, and the API last. A tier that does not stop within stopTimeout is logged and
// abandoned.
func runTiers(ctx context.Context, log *slog.Logger, stopTimeout time.Duration, tiers ...tier) error {
	failed := make(chan error, 1)
	stops := make([]func(), len(tiers))
	for i, t := range tiers {
		tctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		var wg sync.WaitGroup
		for _, c := range t {
			wg.Go(func() {
				if err := c.run(tctx); err != nil && tctx.Err() == nil {
					select {
					case failed <- fmt.Errorf("%s: %w", c.name, err):
					default: // another component failed first
					}
				}
			})
		}
		stops[i] = func() {
			cancel()
			done := make(chan struct{})
			go func() { wg.Wait(); close(done) }()
			timer := time.NewTimer(stopTimeout)
			defer timer.Stop()
			select {
			case <-done:
			case <-timer.C:
				log.Error("timed out waiting for components to stop; continuing shutdown", "tier", i, "waited", stopTimeout)
			}
		}
	}
	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	log.Info("stopping: waiting for sessions to finish", "patience", stopTimeout)
	for _, stop := range stops {
		stop()
	}
	return err
}
