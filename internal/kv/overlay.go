package kv

import (
	"bytes"
	"iter"
	"sort"
	"strings"
)

// Overlay is a Tx that buffers writes on top of another Tx. Apply passes them on, and Discard drops them. A command
// that fails halfway thus leaves nothing behind, while earlier commands in the same batch are kept.
type Overlay struct {
	base   Tx
	writes map[string][]byte // a nil value is a deletion
	key    []byte            // buffer for Apply
}

var _ Tx = (*Overlay)(nil)

// NewOverlay returns an empty Overlay on top of base.
func NewOverlay(base Tx) *Overlay { return &Overlay{base: base, writes: map[string][]byte{}} }

// Set implements Tx. Unlike Batch.Set it retains value, so the caller must not modify it afterward.
func (o *Overlay) Set(key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	o.writes[string(key)] = value
	return nil
}

// Delete implements Tx.
func (o *Overlay) Delete(key []byte) error {
	o.writes[string(key)] = nil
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
func (o *Overlay) Discard() { clear(o.writes) }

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

// sortedKeys returns the keys in [lower, upper) that the overlay has set or deleted, in order.
func (o *Overlay) sortedKeys(lower, upper []byte) []string {
	keys := make([]string, 0, len(o.writes))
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

// Last implements Reader.
func (o *Overlay) Last(lower, upper []byte) ([]byte, []byte, error) {
	var lastKey string
	found := false
	for k, v := range o.writes { // order does not matter: the greatest key is selected
		if v != nil && k >= string(lower) && k < string(upper) && k >= lastKey {
			lastKey, found = k, true
		}
	}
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
