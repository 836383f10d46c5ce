package lists

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// DeleteAll deletes up to limit of this package's records, for a downgrade to a protocol version that does not
// support them.
func DeleteAll(tx kv.Tx, limit int) (removed int, err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(keyPrefix), kv.PrefixEnd([]byte(keyPrefix)), &err) {
		if len(keys) == limit {
			break
		}
		keys = append(keys, bytes.Clone(k))
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return len(keys), err
}
