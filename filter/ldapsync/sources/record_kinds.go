package sources

import "bsmtpd/internal/record"

const (
	sourcePrefix = "ldap/c/" // Source
	syncedPrefix = "ldap/d/" // the local parts in the directory, sorted, one per line
	manualPrefix = "ldap/m/" // the manual entries, in the same form

	kindName = "LDAP sources"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfAccount(sourcePrefix, "<login>\x00<domain>", kindName, Version, record.CleanedUp, record.Copied, record.Restored, record.Reported),
	record.OfAccount(syncedPrefix, "<login>\x00<domain>", kindName, Version, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(manualPrefix, "<login>\x00<domain>", kindName, Version, record.CleanedUp, record.Copied, record.Restored, record.Reported),
}
