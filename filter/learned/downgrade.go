package learned

import "bsmtpd/internal/kv"

// DeleteAll forgets everything, at most so many rows of it. The release before does not know them.
func DeleteAll(tx kv.Tx, limit int) (int, error) {
	w, err := newWriter(tx, 0)
	if err != nil {
		return 0, err
	}
	return w.deletePrefix([]byte(Prefix), limit)
}
