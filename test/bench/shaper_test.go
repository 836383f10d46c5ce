package main

import (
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
			d.wait()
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
