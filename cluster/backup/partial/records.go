package partial

import (
	"bytes"
	"iter"
	"slices"
)

// records is a kv.Reader for records in memory. They must be added in key order.
type records []keyValue

// keyValue holds a key and its value in one allocation.
type keyValue struct {
	data   []byte
	keyLen int
}

// recordOverhead is the memory that a record needs in addition to its key and value.
const recordOverhead = 48

func (r keyValue) key() []byte   { return r.data[:r.keyLen] }
func (r keyValue) value() []byte { return r.data[r.keyLen:] }

func (s *records) add(key, value []byte) {
	*s = append(*s, keyValue{slices.Concat(key, value), len(key)})
}

func (s records) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(s, key, func(r keyValue, key []byte) int { return bytes.Compare(r.key(), key) })
}

func (s records) between(lower, upper []byte) records {
	from, _ := s.search(lower)
	if s = s[from:]; upper == nil {
		return s
	}
	to, _ := s.search(upper)
	return s[:to]
}

// Get implements kv.Reader.
func (s records) Get(key []byte) ([]byte, error) {
	if i, ok := s.search(key); ok {
		return bytes.Clone(s[i].value()), nil
	}
	return nil, nil
}

// Scan implements kv.Reader.
func (s records) Scan(lower, upper []byte, _ *error) iter.Seq2[[]byte, []byte] {
	return func(yield func([]byte, []byte) bool) {
		for _, r := range s.between(lower, upper) {
			if !yield(r.key(), r.value()) {
				return
			}
		}
	}
}

// Last implements kv.Reader.
func (s records) Last(lower, upper []byte) (key, value []byte, err error) {
	if s = s.between(lower, upper); len(s) == 0 {
		return nil, nil, nil
	}
	last := s[len(s)-1]
	return bytes.Clone(last.key()), bytes.Clone(last.value()), nil
}
