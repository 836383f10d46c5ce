package quota

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// ForgetWarned deletes at most so many of these rows, which the release before does not know.
func ForgetWarned(tx kv.Tx, most int) (gone int, err error) {
	var keys [][]byte
	for k := range tx.Scan([]byte(warnedPrefix), kv.PrefixEnd([]byte(warnedPrefix)), &err) {
		if keys = append(keys, bytes.Clone(k)); len(keys) == most {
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
