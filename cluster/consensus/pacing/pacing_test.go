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
				var finishes []func()
				started := 0
				for ; started < 1000 && p.Wait(stopped); started++ {
					p.Linger()
					finish, _ := p.Start(c.bytes)
					finishes = append(finishes, finish)
				}
				if took := time.Since(start); started != c.want || took != c.took {
					t.Errorf("%d batches started in %s, want %d in %s", started, took, c.want, c.took)
				}
				time.AfterFunc(time.Millisecond, finishes[0])
				p.Wait(nil) // the bubble panics if this blocks forever
			})
		})
	}
}

func TestNoBatchOverlapsAnOverdueOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 20 * time.Millisecond
		p := New()
		p.SetRoundTrip(roundTrip)
		finishFirst, _ := p.Start(100)
		time.Sleep(roundTrip + maxCommitDelay)
		if p.isFull() {
			t.Error("a batch that is on time delays the next")
		}
		finishSecond, _ := p.Start(100)
		time.Sleep(time.Millisecond)
		if finishSecond(); !p.isFull() {
			t.Error("the next batch may overtake an overdue one")
		}
		if finishFirst(); p.isFull() {
			t.Error("a finished batch delays the next")
		}
	})
}
