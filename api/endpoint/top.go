package endpoint

import "slices"

// Top selects the first N values in the order of Compare, without keeping or sorting all of them. N must be positive.
type Top[T any] struct {
	N       int
	Compare func(a, b T) int

	values []T
	full   bool // values starts with N sorted values
}

// Add offers a value.
func (t *Top[T]) Add(v T) {
	if t.full && t.Compare(v, t.values[t.N-1]) >= 0 {
		return
	}
	if t.values = append(t.values, v); len(t.values) == 2*t.N {
		t.values, t.full = t.Sorted(), true
	}
}

// Sorted returns the selected values in order.
func (t *Top[T]) Sorted() []T {
	slices.SortFunc(t.values, t.Compare)
	return t.values[:min(len(t.values), t.N)]
}
