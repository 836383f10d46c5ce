package folders

import "bsmtpd/internal/kv"

// Downgrade prepares for a build without folder support. It ends all leases, deletes the import records and stops
// the folders from tracking the spool. It deletes at most limit records and returns how many it deleted. The folders
// themselves are kept, and are reindexed when they are next opened.
func Downgrade(tx kv.Tx, limit int) (deleted int, err error) {
	for _, prefix := range []string{leasePrefix, sourcePrefix, importedFolderPrefix, importedPrefix, progressPrefix} {
		n, err := deletePrefix(tx, []byte(prefix), limit-deleted)
		if deleted += n; err != nil || deleted == limit {
			return deleted, err
		}
	}
	return deleted, nil
}
