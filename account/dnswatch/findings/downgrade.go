package findings

import "bsmtpd/internal/kv"

// DeleteAll deletes up to limit of this package's records, for a downgrade to a build without DNS monitoring, and
// returns their number.
func DeleteAll(tx kv.Tx, limit int) (int, error) {
	return kv.DeleteFirst(tx, kv.Prefix(rootPrefix), limit)
}
