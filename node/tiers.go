package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// component is something that runs until its context ends.
type component struct {
	name string
	run  func(context.Context) error
}

// tier is parts that begin and end together.
type tier []component

// runTiers runs all tiers until ctx ends or a part fails, and then ends them one
// after the other, the first tier first: mail stops coming in before it stops
// going out, and what answers questions stops last. A tier that does not end
// within patience is left behind and named.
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
					default: // another one failed first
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
