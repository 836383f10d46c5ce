package rulebook

import (
	"bytes"
	"errors"

	"bsmtpd/internal/kv"
)

// DeleteAll drops at most so many rows, on the way to a release that knows no rules, and says how many. What they hold
// stays held, and their numbers stay taken.
func DeleteAll(tx kv.Tx, limit int) (n int, err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(keyPrefix), kv.PrefixEnd([]byte(keyPrefix)), &err) {
		if keys = append(keys, bytes.Clone(k)); len(keys) == limit {
			break
		}
	}
	for _, k := range keys {
		err = errors.Join(err, tx.Delete(k))
	}
	return len(keys), err
}
