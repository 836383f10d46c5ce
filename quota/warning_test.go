package quota

import "testing"

// An account whose usage fluctuates around a threshold is warned only once.
func TestThresholdHysteresis(t *testing.T) {
	threshold := 0
	for i, step := range []struct {
		used int64
		want int
	}{{790, 0}, {800, 80}, {790, 80}, {810, 80}, {949, 80}, {950, 95}, {1200, 95}, {860, 95}, {849, 80}, {950, 95}, {700, 80}, {699, 0}, {960, 95}, {0, 0}} {
		if threshold = Threshold(step.used, 1000, threshold); threshold != step.want {
			t.Fatalf("step %d: %d of 1000 is at %d, want %d", i, step.used, threshold, step.want)
		}
	}
	for _, limit := range []int64{0, 1, 99, 1<<63 - 1} {
		if got := Threshold(limit, limit, 0); (got == 95) != (limit > 0) {
			t.Errorf("all of %d is at %d", limit, got)
		}
	}
}
