package queues

import (
	"fmt"
	"iter"
	"runtime/debug"
)

const (
	prefetchBatchSize  = 256 // values per channel send
	maxPrefetchBatches = 4   // batches buffered ahead of the consumer
)

// prefetch runs source on a separate goroutine, a few batches ahead of the consumer, so that reading the state
// store and writing to the client can use two CPUs. *errp is set on the consumer's goroutine when the iteration
// ends.
func prefetch[T any](source func(errp *error) iter.Seq[T], errp *error) iter.Seq[T] {
	return func(yield func(T) bool) {
		var sourceErr error // owned by the producer until it closes batches
		batches, stop := make(chan []T, maxPrefetchBatches), make(chan struct{})
		go func() {
			defer close(batches)
			defer func() {
				if p := recover(); p != nil {
					sourceErr = fmt.Errorf("internal error: %v\n%s", p, debug.Stack())
				}
			}()
			for batch := range inBatches(source(&sourceErr), prefetchBatchSize) {
				select {
				case batches <- batch:
				case <-stop:
					return
				}
			}
		}()
		defer func() {
			close(stop)
			for range batches { // wait for the producer to release its store iterators
			}
			if sourceErr != nil {
				*errp = sourceErr
			}
		}()
		for batch := range batches {
			for _, v := range batch {
				if !yield(v) {
					return
				}
			}
		}
	}
}

// inBatches splits a sequence into separately allocated slices of at most n values.
func inBatches[T any](seq iter.Seq[T], n int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		var batch []T
		for v := range seq {
			if batch = append(batch, v); len(batch) == n {
				if !yield(batch) {
					return
				}
				batch = make([]T, 0, n)
			}
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}
