package main

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLinkKeepsRateAndDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := link{rate: 125_000, delay: 100 * time.Millisecond}
		var d direction
		start := time.Now()
		if got := d.send(1250, l).Sub(start); got != 110*time.Millisecond {
			t.Errorf("10 ms of data arrived after %s", got)
		}
		var last time.Time
		for range 99 {
			l.waitToSend(last)
			last = d.send(1250, l)
			if backlog := time.Until(d.idleAt); backlog > maxQueueDelay+10*time.Millisecond {
				t.Fatalf("%s of data is buffered before the link", backlog)
			}
		}
		if got := last.Sub(start); got != 1100*time.Millisecond {
			t.Errorf("one second of data arrived after %s", got)
		}
		time.Sleep(10 * time.Second)
		if got := time.Until(d.send(1250, l)); got != 110*time.Millisecond {
			t.Errorf("an idle link accumulated bandwidth credit: %s", got)
		}
	})
}

func TestConnectionsShareTheLinkEqually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := link{rate: 250_000, delay: 30 * time.Millisecond}
		var d direction
		var wg sync.WaitGroup
		packets, start := make([]int, 20), time.Now()
		for i := range packets {
			wg.Go(func() {
				for time.Since(start) < 20*time.Second {
					l.waitToSend(d.send(segmentSize, l))
					packets[i]++
				}
			})
		}
		wg.Wait()
		if slices.Max(packets) > slices.Min(packets)*11/10 {
			t.Errorf("packets by connection: %v", packets)
		}
	})
}
