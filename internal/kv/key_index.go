package kv

import (
	"iter"
	"slices"
	"sort"
)

// maxIndexBlock is the number of keys at which a block of a keyIndex is split.
const maxIndexBlock = 512

// keyIndex is a sorted set of keys. It is stored in non-empty blocks, so that an insertion moves few keys.
type keyIndex [][]string

// newKeyIndex returns the index of a sorted list of distinct keys.
func newKeyIndex(sorted []string) keyIndex {
	return slices.Collect(slices.Chunk(sorted, maxIndexBlock/2))
}

// find returns the position of the first key that is not below key. If there is none, it returns the end of the last
// block. The index must not be empty.
func (x keyIndex) find(key string) (block, i int) {
	block = sort.Search(len(x)-1, func(b int) bool { return x[b][len(x[b])-1] >= key })
	i, _ = slices.BinarySearch(x[block], key)
	return block, i
}

// insert adds a key that the index does not contain.
func (x keyIndex) insert(key string) keyIndex {
	b, i := x.find(key)
	keys := slices.Insert(x[b], i, key)
	if x[b] = keys; len(keys) < maxIndexBlock {
		return x
	}
	return slices.Replace(x, b, b+1, slices.Clone(keys[:maxIndexBlock/2]), slices.Clone(keys[maxIndexBlock/2:]))
}

// from iterates over the keys that are not below lower, in ascending order.
func (x keyIndex) from(lower string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for b, i := x.find(lower); b < len(x); b, i = b+1, 0 {
			for _, key := range x[b][i:] {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// below iterates over the keys that are below upper, in descending order.
func (x keyIndex) below(upper string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for b, end := x.find(upper); b >= 0; b, end = b-1, maxIndexBlock {
			for _, key := range slices.Backward(x[b][:min(end, len(x[b]))]) {
				if !yield(key) {
					return
				}
			}
		}
	}
}
