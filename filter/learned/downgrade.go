package learned

import "bsmtpd/internal/kv"

// DeleteAll deletes up to limit of this package's records, for a downgrade to a protocol version that does not
// support them.
func DeleteAll(tx kv.Tx, limit int) (int, error) {
	w, err := newWriter(tx, 0)
	if err != nil {
		return 0, err
	}
	return w.deletePrefix([]byte(Prefix), limit)
}
