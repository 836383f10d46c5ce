// Package heap gives container/heap a typed interface.
package heap

import "container/heap"

// Heap is a priority queue that returns its least item first.
type Heap[T any] struct {
	// Items must not be changed without a call to Init.
	Items   []T
	Compare func(a, b T) int
	// Index returns where an item stores its position in Items, which is -1 after its removal. Only Remove needs it.
	Index func(T) *int
}

// Len returns the number of items.
func (h *Heap[T]) Len() int { return len(h.Items) }

// Top returns the least item, or the zero value if the heap is empty.
func (h *Heap[T]) Top() (top T) {
	if len(h.Items) > 0 {
		top = h.Items[0]
	}
	return top
}

// Push adds an item.
func (h *Heap[T]) Push(item T) { heap.Push((*adapter[T])(h), item) }

// Pop removes and returns the least item. The heap must not be empty.
func (h *Heap[T]) Pop() T { return heap.Pop((*adapter[T])(h)).(T) }

// Remove removes an item, unless its index is -1.
func (h *Heap[T]) Remove(item T) {
	if i := *h.Index(item); i >= 0 {
		heap.Remove((*adapter[T])(h), i)
	}
}

// Init restores the order after the sort keys of any items have changed.
func (h *Heap[T]) Init() { heap.Init((*adapter[T])(h)) }

// adapter implements heap.Interface.
type adapter[T any] Heap[T]

func (h *adapter[T]) Len() int { return len(h.Items) }

func (h *adapter[T]) Less(i, j int) bool { return h.Compare(h.Items[i], h.Items[j]) < 0 }

func (h *adapter[T]) Swap(i, j int) {
	h.Items[i], h.Items[j] = h.Items[j], h.Items[i]
	h.setIndex(h.Items[i], i)
	h.setIndex(h.Items[j], j)
}

func (h *adapter[T]) Push(item any) {
	h.setIndex(item.(T), len(h.Items))
	h.Items = append(h.Items, item.(T))
}

func (h *adapter[T]) Pop() any {
	last := len(h.Items) - 1
	item := h.Items[last]
	h.setIndex(item, -1)
	clear(h.Items[last:])
	h.Items = h.Items[:last]
	return item
}

func (h *adapter[T]) setIndex(item T, i int) {
	if h.Index != nil {
		*h.Index(item) = i
	}
}
