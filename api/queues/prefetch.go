package queues

import (
	"fmt"
	"iter"
	"runtime/debug"
)

const (
	prefetchBatchSize  = 256 // values that are handed over at once
	maxPrefetchBatches = 4   // of them, that may wait
)

// prefetch makes a sequence on a goroutine of its own, a few batches ahead of whoever
// reads it: what is read from the rows and what is written to the client then share
// the work of two processors. *errp is set when the sequence has ended, by its reader.
func prefetch[T any](source func(errp *error) iter.Seq[T], errp *error) iter.Seq[T] {
	return func(yield func(T) bool) {
		var sourceErr error // of the goroutine, until it has closed batches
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
			for range batches { // the rows are let go before the reader goes on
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

// inBatches cuts a sequence into pieces of at most n values, each with memory of its
// own.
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
