package barrier

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Many who ask for nobody's domains cost one barrier in a second, whether it works or not.
func TestManyWhoMustBeSureShareABarrier(t *testing.T) {
	for _, fails := range []error{nil, errors.New("no majority")} {
		synctest.Test(t, func(t *testing.T) {
			barriers := 0
			f := New(func(context.Context) error { barriers++; time.Sleep(100 * time.Millisecond); return fails })
			ask := func() {
				var wg sync.WaitGroup
				for range 50 {
					wg.Go(func() {
						if err := f.Wait(t.Context()); err != fails {
							t.Errorf("%v instead of %v", err, fails)
						}
					})
				}
				wg.Wait()
			}
			ask()
			ask()
			if barriers != 1 {
				t.Errorf("%d barriers", barriers)
			}
			time.Sleep(2 * freshFor)
			ask()
			if barriers != 2 {
				t.Errorf("%d barriers two seconds later", barriers)
			}
		})
	}
}

func TestWhoWaitsForTheOtherNodesWaitsNoLongerThanHeMay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := New(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				began := time.Now()
				if err := f.Wait(ctx); err == nil || time.Since(began) > 10*time.Second {
					t.Errorf("%v after %s", err, time.Since(began))
				}
			})
		}
		wg.Wait()
	})
}
