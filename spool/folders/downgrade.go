package folders

import "bsmtpd/internal/kv"

// Downgrade prepares for a build without folder support. It ends all leases and stops the folders from tracking the
// spool. It deletes at most limit records and returns how many it deleted. The folders themselves are kept, and are
// reindexed when they are next opened.
func Downgrade(tx kv.Tx, limit int) (int, error) {
	n, err := deletePrefix(tx, []byte(leasePrefix), limit)
	if err != nil || n == limit {
		return n, err
	}
	more, err := deletePrefix(tx, []byte(progressPrefix), limit-n)
	return n + more, err
}
