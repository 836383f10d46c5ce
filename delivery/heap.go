package delivery

// indexedHeap is a binary heap whose elements store their own index, so that any element can be updated or removed
// in O(log n).
type indexedHeap[T any] struct {
	items []*T
	less  func(a, b *T) bool
	index func(*T) *int // returns an element's index field, which is -1 outside the heap
}

func (h *indexedHeap[T]) len() int { return len(h.items) }

func (h *indexedHeap[T]) top() *T {
	if len(h.items) == 0 {
		return nil
	}
	return h.items[0]
}

func (h *indexedHeap[T]) push(x *T) {
	*h.index(x) = len(h.items)
	h.items = append(h.items, x)
	h.up(len(h.items) - 1)
}

func (h *indexedHeap[T]) remove(x *T) {
	i, last := *h.index(x), len(h.items)-1
	h.swap(i, last)
	h.items[last] = nil
	h.items = h.items[:last]
	*h.index(x) = -1
	if i < last {
		h.fix(h.items[i])
	}
}

// fix restores the order after x has changed.
func (h *indexedHeap[T]) fix(x *T) {
	i := *h.index(x)
	h.up(i)
	h.down(*h.index(x))
}

func (h *indexedHeap[T]) swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	*h.index(h.items[i]), *h.index(h.items[j]) = i, j
}

func (h *indexedHeap[T]) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !h.less(h.items[i], h.items[parent]) {
			return
		}
		h.swap(i, parent)
		i = parent
	}
}

func (h *indexedHeap[T]) down(i int) {
	for {
		child := 2*i + 1
		if child >= len(h.items) {
			return
		}
		if child+1 < len(h.items) && h.less(h.items[child+1], h.items[child]) {
			child++
		}
		if !h.less(h.items[child], h.items[i]) {
			return
		}
		h.swap(i, child)
		i = child
	}
}
