package lists

import "bsmtpd/internal/record"

const (
	keyPrefix    = "L/"
	totalKey     = keyPrefix + "\xfe" // Meta of all lists together
	expiryPrefix = keyPrefix + "\xff" // empty: index of entries by expiry

	kindName = "blocklists and allowlists"
)

// RecordKinds declares the records of this package.
//
// The provider's login is empty. Logins are ASCII, so the global records sort after all lists.
var RecordKinds = record.Kinds{
	// Meta of an account's list; absent if the list is empty
	record.OfAccount(keyPrefix, "<login>", kindName, 4, record.CleanedUp, record.Reindexed, record.Restored, record.Reported),
	EntryRecords,
	record.OfCluster(totalKey, "", kindName, 4, record.Reported),
	record.OfAccount(expiryPrefix, "<until:8><key>", kindName, 4, record.CleanedUp, record.Reindexed, record.NotRestored, record.Reported),
}

// EntryRecords is the kind of the Entry records.
var EntryRecords = record.OfAccount(keyPrefix, "<login>\x00<domain>\x00<pattern>", kindName, 4, record.CleanedUp, record.Copied, record.Restored, record.Reported)
