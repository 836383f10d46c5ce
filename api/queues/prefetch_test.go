package queues

import (
	"errors"
	"iter"
	"testing"
	"testing/synctest"
)

// countThenFail returns a source that yields 0 to n-1 and then fails with failure.
func countThenFail(n int, failure error) func(errp *error) iter.Seq[int] {
	return func(errp *error) iter.Seq[int] {
		return func(yield func(int) bool) {
			for i := range n {
				if !yield(i) {
					return
				}
			}
			*errp = failure
		}
	}
}

func TestPrefetchPreservesOrderAndError(t *testing.T) {
	failure := errors.New("the disk fails")
	for _, n := range []int{0, 1, prefetchBatchSize, 5*prefetchBatchSize + 3} {
		var err error
		next := 0
		for v := range prefetch(countThenFail(n, failure), &err) {
			if v != next || err != nil {
				t.Fatalf("%d of %d came as %d, %v", next, n, v, err)
			}
			next++
		}
		if next != n || err != failure {
			t.Errorf("%d of %d came, and %v", next, n, err)
		}
	}
}

// A consumer that stops early must not leak the producer goroutine, and a panic in the source must only end the
// sequence with an error.
func TestPrefetchStopsWithConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var err error
		for v := range prefetch(countThenFail(1_000_000, nil), &err) {
			if v == 10 {
				break
			}
		}
		for range prefetch(func(*error) iter.Seq[int] { return func(func(int) bool) { panic("oops") } }, &err) {
			t.Error("a value came")
		}
		if err == nil {
			t.Error("the panic was not returned as an error")
		}
	})
}
