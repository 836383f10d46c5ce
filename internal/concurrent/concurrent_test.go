package concurrent

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestPollRunsAtStartOnSignalAndOnTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		wake := make(chan struct{}, 1)
		time.AfterFunc(time.Second, func() { Signal(wake) })
		start := time.Now()
		var calls []time.Duration
		Poll(ctx, time.Minute, wake, func(context.Context) { calls = append(calls, time.Since(start)) })
		if want := []time.Duration{0, time.Second, time.Minute}; !slices.Equal(calls, want) {
			t.Errorf("calls at %v, want %v", calls, want)
		}
	})
}

func TestSignalDoesNotBlock(t *testing.T) {
	c := make(chan struct{}, 1)
	Signal(c)
	Signal(c)
	if len(c) != 1 {
		t.Error("no signal is pending")
	}
}

func TestMapKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		got := Map(3, func(i int) int {
			time.Sleep(time.Duration(3-i) * time.Second)
			return i
		})
		if !slices.Equal(got, []int{0, 1, 2}) || time.Since(start) != 3*time.Second {
			t.Errorf("got %v after %s", got, time.Since(start))
		}
	})
}

func TestForEachObeysTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ForEach(2, slices.Values(slices.Repeat([]time.Duration{time.Second}, 5)), time.Sleep)
		if got := time.Since(start); got != 3*time.Second {
			t.Errorf("five calls of one second, two at a time, took %s", got)
		}
	})
}
