package kv

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"sort"
	"strings"
)

// Overlay is a Tx that buffers writes on top of another Tx. Apply passes them on, and Discard drops them. A command
// that fails halfway thus leaves nothing behind, while earlier commands in the same batch are kept. It is not safe
// for concurrent use, even by readers.
type Overlay struct {
	base   Tx
	writes map[string][]byte // a nil value is a deletion
	key    []byte            // buffer for Apply
	index  keyIndex          // the keys of writes; nil until a range of a large overlay is read
}

// maxUnindexedWrites is the number of writes up to which a read of a range examines them all. Most commands stay below
// it, and do not pay for an index.
const maxUnindexedWrites = 256

var _ Tx = (*Overlay)(nil)

// NewOverlay returns an empty Overlay on top of base.
func NewOverlay(base Tx) *Overlay { return &Overlay{base: base, writes: map[string][]byte{}} }

// Set implements Tx. Unlike Batch.Set it retains value, so the caller must not modify it afterward.
func (o *Overlay) Set(key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	o.write(string(key), value)
	return nil
}

func (o *Overlay) write(key string, value []byte) {
	before := len(o.writes)
	if o.writes[key] = value; o.index != nil && len(o.writes) > before {
		o.index = o.index.insert(key)
	}
}

// Buffered returns the value that the overlay holds for a key, which is nil for a deletion. The caller must not modify
// it. ok is false if the key has not been written.
func (o *Overlay) Buffered(key []byte) (value []byte, ok bool) {
	value, ok = o.writes[string(key)]
	return value, ok
}

// Delete implements Tx.
func (o *Overlay) Delete(key []byte) error {
	o.write(string(key), nil)
	return nil
}

// Apply writes the buffered changes to the base Tx and empties the overlay.
func (o *Overlay) Apply() error {
	for k, v := range o.writes { // order does not matter: each key occurs once
		var err error
		if o.key = append(o.key[:0], k...); v != nil {
			err = o.base.Set(o.key, v)
		} else {
			err = o.base.Delete(o.key)
		}
		if err != nil {
			return err
		}
	}
	o.Discard()
	return nil
}

// Discard drops the buffered changes. The overlay can be used again.
func (o *Overlay) Discard() {
	clear(o.writes)
	o.index = nil
}

// Get implements Reader.
func (o *Overlay) Get(key []byte) ([]byte, error) {
	if v, ok := o.writes[string(key)]; ok {
		return bytes.Clone(v), nil
	}
	return o.base.Get(key)
}

// WrittenKeys returns the keys with a prefix that were set since the last Apply or Discard, in order.
func (o *Overlay) WrittenKeys(prefix string) (keys []string) {
	for k, v := range o.writes { // order does not matter: sorted below
		if v != nil && strings.HasPrefix(k, prefix) {
			keys = append(keys, k)
		}
	}
	sort.Strings(keys)
	return keys
}

// useIndex reports whether the overlay is large enough for an index, and builds it if necessary.
func (o *Overlay) useIndex() bool {
	if o.index == nil && len(o.writes) > maxUnindexedWrites {
		o.index = newKeyIndex(slices.Sorted(maps.Keys(o.writes)))
	}
	return o.index != nil
}

// sortedKeys returns the keys in [lower, upper) that the overlay has set or deleted, in order.
func (o *Overlay) sortedKeys(lower, upper []byte) (keys []string) {
	if o.useIndex() {
		for k := range o.index.from(string(lower)) {
			if k >= string(upper) {
				break
			}
			keys = append(keys, k)
		}
		return keys
	}
	for k := range o.writes { // order does not matter: sorted below
		if k >= string(lower) && k < string(upper) {
			keys = append(keys, k)
		}
	}
	sort.Strings(keys)
	return keys
}

// Scan implements Reader. It merges the base's records with the changes buffered at the start of the iteration.
func (o *Overlay) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		keys := o.sortedKeys(lower, upper)
		values := make([][]byte, len(keys))
		for i, k := range keys {
			values[i] = o.writes[k]
		}
		i := 0
		for k, v := range o.base.Scan(lower, upper, err) {
			for ; i < len(keys) && keys[i] < string(k); i++ {
				if values[i] != nil && !yield([]byte(keys[i]), values[i]) {
					return
				}
			}
			if i < len(keys) && keys[i] == string(k) {
				v = values[i]
				i++
				if v == nil {
					continue
				}
			}
			if !yield(k, v) {
				return
			}
		}
		for ; *err == nil && i < len(keys); i++ {
			if values[i] != nil && !yield([]byte(keys[i]), values[i]) {
				return
			}
		}
	}
}

// lastKey returns the greatest key in [lower, upper) that the overlay has set.
func (o *Overlay) lastKey(lower, upper []byte) (lastKey string, found bool) {
	if o.useIndex() {
		for k := range o.index.below(string(upper)) {
			if k < string(lower) || o.writes[k] != nil {
				return k, k >= string(lower)
			}
		}
		return "", false
	}
	for k, v := range o.writes { // order does not matter: the greatest key is selected
		if v != nil && k >= string(lower) && k < string(upper) && k >= lastKey {
			lastKey, found = k, true
		}
	}
	return lastKey, found
}

// Last implements Reader.
func (o *Overlay) Last(lower, upper []byte) ([]byte, []byte, error) {
	lastKey, found := o.lastKey(lower, upper)
	k, v, err := o.base.Last(lower, upper)
	for err == nil && k != nil && o.isDeleted(k) {
		k, v, err = o.base.Last(lower, k)
	}
	if err == nil && found && lastKey >= string(k) {
		return []byte(lastKey), bytes.Clone(o.writes[lastKey]), nil
	}
	return k, v, err
}

func (o *Overlay) isDeleted(key []byte) bool {
	v, ok := o.writes[string(key)]
	return ok && v == nil
}
