package rulebook

import (
	"bytes"
	"errors"

	"bsmtpd/internal/kv"
)

// DeleteAll deletes up to limit rule and statistics records and returns the number deleted. It prepares a downgrade
// to a protocol version without rules. Held mail stays on hold, and the rule IDs are not reused.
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
