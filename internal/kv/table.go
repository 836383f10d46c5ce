package kv

import "iter"

// Table describes the CBOR records of type T that are stored under one key prefix. It holds no state, so a package
// declares its tables once, as variables that never change. Its methods take complete keys, including the prefix.
type Table[T any] struct {
	Prefix string

	// Decoder replaces Decode for records that are read very often. It may be nil.
	Decoder Decoder[T]

	// FromKey sets the fields of a record that are stored only in its key. It gets the key without the prefix,
	// and may be nil.
	FromKey func(record *T, name []byte)

	// DecodeError returns the error for a record that cannot be decoded. If DecodeError is nil, such a record is
	// treated as absent. Read errors of the store are always returned unchanged.
	DecodeError func(key []byte, cause error) error
}

// Get returns the record with the given key, or nil if there is none.
func (t Table[T]) Get(r Reader, key []byte) (*T, error) {
	value, err := r.Get(key)
	if err != nil || value == nil {
		return nil, err
	}
	return t.Decode(key, value)
}

// GetOrZero returns the record with the given key, or the zero value if there is none.
func (t Table[T]) GetOrZero(r Reader, key []byte) (T, error) {
	record, err := t.Get(r, key)
	if record == nil {
		var zero T
		return zero, err
	}
	return *record, nil
}

// Put stores a record, replacing any that has the same key.
func (Table[T]) Put(tx Tx, key []byte, record T) error { return tx.Set(key, Encode(record)) }

// Decode decodes a stored value. For a damaged one it returns nil and the error from t.DecodeError, if any.
func (t Table[T]) Decode(key, value []byte) (*T, error) {
	record := new(T)
	if err := t.decode(value, record); err != nil {
		if t.DecodeError == nil {
			return nil, nil
		}
		return nil, t.DecodeError(key, err)
	}
	if t.FromKey != nil {
		t.FromKey(record, key[len(t.Prefix):])
	}
	return record, nil
}

func (t Table[T]) decode(value []byte, record *T) error {
	if t.Decoder != nil {
		return t.Decoder(value, record)
	}
	return Decode(value, record)
}

// Scan yields the records in a range of the table's keys, in key order. It reports errors as ScanFunc does.
func (t Table[T]) Scan(r Reader, keys Range, err *error) iter.Seq[T] {
	return ScanFunc(r, keys, err, t.Decode)
}

// ScanAfter scans the records whose key, without the prefix, is greater than name. An empty name selects all.
func (t Table[T]) ScanAfter(r Reader, name string, err *error) iter.Seq[T] {
	keys := Prefix(t.Prefix)
	if name != "" {
		keys.From = []byte(t.Prefix + name + "\x00")
	}
	return t.Scan(r, keys, err)
}

// List returns all records in key order. On error, it still returns the readable ones.
func (t Table[T]) List(r Reader) (records []T, err error) {
	for record := range t.Scan(r, Prefix(t.Prefix), &err) {
		records = append(records, record)
	}
	return records, err
}

// ScanFunc yields the records in a range, in key order. It skips those for which decode returns nil or an error, so
// that one damaged record does not hide the others. When the loop ends, *err is set to the last such error, unless
// it already holds an error, such as a read error of the store.
func ScanFunc[T any](r Reader, keys Range, err *error, decode func(key, value []byte) (*T, error)) iter.Seq[T] {
	return func(yield func(T) bool) {
		var lastErr error
		for key, value := range r.Scan(keys.From, keys.To, err) {
			if record, decodeErr := decode(key, value); decodeErr != nil {
				lastErr = decodeErr
			} else if record != nil && !yield(*record) {
				break
			}
		}
		if *err == nil {
			*err = lastErr
		}
	}
}
