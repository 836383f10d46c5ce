package quota

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// DeleteWarnings deletes at most limit Warning records and returns how many it deleted. Builds at an older protocol
// version do not support them.
func DeleteWarnings(tx kv.Tx, limit int) (deleted int, err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(warningPrefix), kv.PrefixEnd([]byte(warningPrefix)), &err) {
		if keys = append(keys, bytes.Clone(k)); len(keys) == limit {
			break
		}
	}
	for _, k := range keys {
		if err != nil {
			return 0, err
		}
		err = tx.Delete(k)
	}
	return len(keys), err
}
