package kv

import (
	"bytes"
	"iter"
	"sort"
	"strings"
)

// Overlay is a Tx on top of another, which Apply passes on to it and Discard
// forgets. A command that fails half-way leaves nothing behind that way, while
// the commands before it in the same batch stay.
type Overlay struct {
	base   Tx
	writes map[string][]byte // nil: deleted
}

var _ Tx = (*Overlay)(nil)

// NewOverlay begins a change on top of base.
func NewOverlay(base Tx) *Overlay { return &Overlay{base: base, writes: map[string][]byte{}} }

// Set implements Tx. Unlike a Batch it keeps value: do not change it afterwards.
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

// Apply passes the change on to the base and begins anew.
func (o *Overlay) Apply() error {
	for k, v := range o.writes { // order does not matter: each row is changed once
		var err error
		if v != nil {
			err = o.base.Set([]byte(k), v)
		} else {
			err = o.base.Delete([]byte(k))
		}
		if err != nil {
			return err
		}
	}
	o.Discard()
	return nil
}

// Discard forgets the change and begins anew.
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

// sortedKeys gives the changed keys in a range.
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

// Scan implements Reader: the base's rows with the changes at the first step
// merged in.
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
	for k, v := range o.writes { // order does not matter: the greatest is taken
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
