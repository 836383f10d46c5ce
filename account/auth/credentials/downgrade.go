package credentials

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// DeleteRevoked deletes up to limit revoked secrets for a downgrade, and returns their number.
func DeleteRevoked(tx kv.Tx, limit int) (n int, err error) {
	var keys [][]byte
	for k, v := range tx.Scan([]byte(secretPrefix), kv.PrefixEnd([]byte(secretPrefix)), &err) {
		var s Secret
		if kv.Decode(v, &s) == nil && s.Revoked != 0 {
			if keys = append(keys, bytes.Clone(k)); len(keys) == limit {
				break
			}
		}
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return len(keys), err
}
