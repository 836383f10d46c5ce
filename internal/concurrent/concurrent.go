// Package concurrent wakes background goroutines, and runs calls in parallel.
package concurrent

import (
	"context"
	"iter"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Signal wakes the receiver of c, which has capacity 1. It never blocks.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Poll calls f at once, and then at each interval and after each Signal on wake, until ctx is done.
func Poll(ctx context.Context, interval time.Duration, wake <-chan struct{}, f func(context.Context)) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		f(ctx)
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-ticker.C:
		}
	}
}

// Map calls f in a separate goroutine for each index below count, and returns the results by index.
func Map[R any](count int, f func(i int) R) []R {
	results := make([]R, count)
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() { results[i] = f(i) })
	}
	wg.Wait()
	return results
}

// ForEach calls f for each item, in at most limit goroutines, and waits for all calls. limit must be positive.
func ForEach[T any](limit int, items iter.Seq[T], f func(T)) {
	var g errgroup.Group
	g.SetLimit(limit)
	for item := range items {
		g.Go(func() error {
			f(item)
			return nil
		})
	}
	_ = g.Wait() // nothing fails
}
