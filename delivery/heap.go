package delivery

import (
	"container/heap"
	"slices"
)

// indexedHeap is a binary heap whose elements store their own index, so that any element can be removed in O(log n).
type indexedHeap[T any] struct {
	items []*T
	less  func(a, b *T) bool
	index func(*T) *int // returns an element's index field, which is -1 outside the heap
}

func (h *indexedHeap[T]) top() *T {
	if len(h.items) == 0 {
		return nil
	}
	return h.items[0]
}

// remove removes x, if it is in the heap.
func (h *indexedHeap[T]) remove(x *T) {
	if i := *h.index(x); i >= 0 {
		heap.Remove(h, i)
	}
}

// Len implements heap.Interface.
func (h *indexedHeap[T]) Len() int { return len(h.items) }

// Less implements heap.Interface.
func (h *indexedHeap[T]) Less(i, j int) bool { return h.less(h.items[i], h.items[j]) }

// Swap implements heap.Interface.
func (h *indexedHeap[T]) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	*h.index(h.items[i]), *h.index(h.items[j]) = i, j
}

// Push implements heap.Interface.
func (h *indexedHeap[T]) Push(x any) {
	*h.index(x.(*T)) = len(h.items)
	h.items = append(h.items, x.(*T))
}

// Pop implements heap.Interface.
func (h *indexedHeap[T]) Pop() any {
	last := len(h.items) - 1
	x := h.items[last]
	*h.index(x) = -1
	h.items = slices.Delete(h.items, last, last+1)
	return x
}
