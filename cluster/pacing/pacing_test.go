package pacing

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBatchesInFlight(t *testing.T) {
	for _, c := range []struct {
		name      string
		roundTrip time.Duration
		bytes     int
		want      int
		took      time.Duration // to start them all
	}{
		{"a single node", 0, 4 << 10, 1, 0},
		{"a LAN", time.Millisecond, 4 << 10, 1, 0},
		{"two sites", 20 * time.Millisecond, 4 << 10, 22, 21 * time.Millisecond},
		{"two continents", 200 * time.Millisecond, 4 << 10, maxSmall, 31 * time.Millisecond},
		{"large batches on a LAN", 0, largeBytes, maxLarge, 0},
		{"large batches between sites", 20 * time.Millisecond, largeBytes, maxLarge, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, start, stopped := New(), time.Now(), make(chan struct{})
				close(stopped)
				p.SetRoundTrip(c.roundTrip)
				var finish func()
				started := 0
				for ; started < 1000 && p.Wait(stopped); started++ {
					p.Linger()
					finish, _ = p.Start(c.bytes)
				}
				if took := time.Since(start); started != c.want || took != c.took {
					t.Errorf("%d batches started in %s, want %d in %s", started, took, c.want, c.took)
				}
				time.AfterFunc(time.Second, finish)
				p.Wait(nil) // the bubble panics if this blocks forever
			})
		})
	}
}
