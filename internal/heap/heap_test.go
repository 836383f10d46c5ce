package heap

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
)

type item struct{ key, index int }

func byKey(a, b *item) int { return cmp.Compare(a.key, b.key) }

func TestHeapAgreesWithASortedSlice(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	h := Heap[*item]{Compare: byKey, Index: func(it *item) *int { return &it.index }}
	var want []*item
	for _, key := range rng.Perm(500) {
		it := &item{key: key}
		h.Push(it)
		want = append(want, it)
		switch i := rng.IntN(len(want)); rng.IntN(5) {
		case 0:
			h.Remove(want[i])
			h.Remove(want[i]) // it has no effect the second time
			want = slices.Delete(want, i, i+1)
		case 1:
			want[i].key = -want[i].key
			h.Init()
		}
	}
	slices.SortFunc(want, byKey)
	for i, it := range want {
		if h.Len() != len(want)-i || h.Top() != it || h.Pop() != it {
			t.Fatalf("item %d is not %v", i, it)
		}
	}
	if h.Top() != nil {
		t.Errorf("an empty heap has the top %v", h.Top())
	}
}
