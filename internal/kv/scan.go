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

// NoLimit makes Keys and DeleteFirst cover the whole range, as does any negative limit.
const NoLimit = 0

// Keys returns copies of the first keys in a range, at most limit of them.
func Keys(r Reader, keys Range, limit int) (found [][]byte, err error) {
	for key := range r.Scan(keys.From, keys.To, &err) {
		if found = append(found, bytes.Clone(key)); len(found) == limit {
			break
		}
	}
	return found, err
}

// Any reports whether a range contains a record.
func Any(r Reader, keys Range) (found bool, err error) {
	for range r.Scan(keys.From, keys.To, &err) {
		return true, nil
	}
	return false, err
}

// DeleteKeys deletes the given records, and stops at the first error.
func DeleteKeys(tx Tx, keys [][]byte) error {
	for _, key := range keys {
		if err := tx.Delete(key); err != nil {
			return err
		}
	}
	return nil
}

// DeleteFirst deletes the first records in a range, at most limit of them, and returns how many it found.
// It deletes nothing if the scan fails.
func DeleteFirst(tx Tx, keys Range, limit int) (int, error) {
	found, err := Keys(tx, keys, limit)
	if err == nil {
		err = DeleteKeys(tx, found)
	}
	return len(found), err
}

// DeletePrefix deletes the records whose keys begin with prefix. Unlike DeleteAll, it first collects the keys in
// memory, and deletes nothing if the scan fails.
func DeletePrefix(tx Tx, prefix []byte) error {
	_, err := DeleteFirst(tx, Prefix(prefix), NoLimit)
	return err
}
