package kv

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestLargeOverlayReadsRangesThroughItsIndex(t *testing.T) {
	s, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	base := s.Begin()
	defer base.Discard()
	r := rand.New(rand.NewPCG(1, 2))
	key := func() string { return fmt.Sprintf("%04d", r.IntN(4000)) }
	o, model := NewOverlay(base), map[string]bool{}
	for step := range 8000 {
		if k := key(); r.IntN(3) == 0 {
			o.Delete([]byte(k))
			delete(model, k)
		} else {
			o.Set([]byte(k), nil)
			model[k] = true
		}
		if step == 6000 {
			if len(o.index) < 3 {
				t.Fatalf("the index has %d blocks, so none was split", len(o.index))
			}
			o.Discard()
			clear(model)
		}
		if step%20 != 0 {
			continue
		}
		bounds := []string{key(), key(), "0", "z"} // with the race detector, pebble panics on an empty bound
		r.Shuffle(len(bounds), reflect.Swapper(bounds))
		lower, upper := min(bounds[0], bounds[1]), max(bounds[0], bounds[1])
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(k string) bool { return k < lower || k >= upper })
		var got []string
		for k := range o.Scan([]byte(lower), []byte(upper), &err) {
			got = append(got, string(k))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("step %d: Scan(%q, %q) = %q, %v; want %q", step, lower, upper, got, err, want)
		}
		wantLast := slices.Max(append(want, ""))
		if last, _, err := o.Last([]byte(lower), []byte(upper)); err != nil || string(last) != wantLast {
			t.Fatalf("step %d: Last(%q, %q) = %q, %v; want %q", step, lower, upper, last, err, wantLast)
		}
	}
}
