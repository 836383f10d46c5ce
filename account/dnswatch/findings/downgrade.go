package findings

import "bsmtpd/internal/kv"

// DeleteAll removes at most so many rows, for builds that know none of them.
func DeleteAll(tx kv.Tx, limit int) (int, error) {
	return kv.DeleteFirst(tx, kv.Prefix(rootPrefix), limit)
}
