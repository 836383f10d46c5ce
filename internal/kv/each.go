package kv

import "bytes"

// Each calls visit for each record in a range, and stops at its first error. The callback gets
// copies and may write: it sees the records as they were at the start.
func Each(r Reader, keys Range, visit func(key, value []byte) error) (err error) {
	for k, v := range r.Scan(keys.From, keys.To, &err) {
		if err := visit(bytes.Clone(k), bytes.Clone(v)); err != nil {
			return err
		}
	}
	return err
}

// DeleteAll deletes the records in a range, one by one.
func DeleteAll(tx Tx, keys Range) error {
	return Each(tx, keys, func(key, _ []byte) error { return tx.Delete(key) })
}
