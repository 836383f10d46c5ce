package quota

import "bsmtpd/internal/record"

const (
	usagePrefix    = "u/"  // Usage
	warningPrefix  = "uw/" // Warning
	overflowPrefix = "uo/" // Overflow
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfAccount(usagePrefix, "<login>", "storage totals", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(warningPrefix, "<login>", "quota warnings", 4, record.Deleted, record.Frozen, record.NotRestored, record.Harmless),
	record.OfAccount(overflowPrefix, "<login>", "paused forwards", 25, record.Deleted, record.Copied, record.NotRestored, record.Expendable("paused forwards")),
}
