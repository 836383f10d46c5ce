package folders

import "bsmtpd/internal/kv"

// Downgrade is for the way back to a release that knows nothing of this package: loans end, and folders
// follow the spool no more, at most so many at a time. They stay, and catch up when they are next opened.
func Downgrade(tx kv.Tx, limit int) (int, error) {
	n, err := deletePrefix(tx, []byte(leasePrefix), limit)
	if err != nil || n == limit {
		return n, err
	}
	more, err := deletePrefix(tx, []byte(progressPrefix), limit-n)
	return n + more, err
}
