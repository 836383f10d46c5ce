package lists

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// TakeBack removes rows of this package, at most so many, for a release that does not know it.
func TakeBack(tx kv.Tx, most int) (removed int, err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(allRows), kv.PrefixEnd([]byte(allRows)), &err) {
		if len(keys) == most {
			break
		}
		keys = append(keys, bytes.Clone(k))
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return len(keys), err
}
