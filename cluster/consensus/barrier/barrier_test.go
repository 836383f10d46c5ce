package barrier

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Many lookups of unknown domains cost one barrier per second, whether it succeeds or fails.
func TestConcurrentCallersShareABarrier(t *testing.T) {
	for _, wantErr := range []error{nil, errors.New("no majority")} {
		synctest.Test(t, func(t *testing.T) {
			barriers := 0
			s := New(func(context.Context) error { barriers++; time.Sleep(100 * time.Millisecond); return wantErr })
			waitAll := func() {
				var wg sync.WaitGroup
				for range 50 {
					wg.Go(func() {
						if err := s.Wait(t.Context()); err != wantErr {
							t.Errorf("%v instead of %v", err, wantErr)
						}
					})
				}
				wg.Wait()
			}
			waitAll()
			waitAll()
			if barriers != 1 {
				t.Errorf("%d barriers", barriers)
			}
			time.Sleep(2 * maxStaleness)
			waitAll()
			if barriers != 2 {
				t.Errorf("%d barriers two seconds later", barriers)
			}
		})
	}
}

func TestWaitRespectsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				start := time.Now()
				if err := s.Wait(ctx); err == nil || time.Since(start) > 10*time.Second {
					t.Errorf("%v after %s", err, time.Since(start))
				}
			})
		}
		wg.Wait()
	})
}
