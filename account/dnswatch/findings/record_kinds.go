package findings

import "bsmtpd/internal/record"

const (
	statusPrefix = "dns/" // DomainStatus
	throttleKey  = "dnsg" // Throttle
	scanKey      = "dnsr" // ScanProgress

	kindName = "DNS findings"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfAccount(statusPrefix, "<login>\x00<domain>", kindName, 12, record.Deleted, record.FrozenExceptMail, record.NotRestored, record.Harmless),
	record.OfCluster(throttleKey, "", kindName, 12, record.Harmless),
	record.OfCluster(scanKey, "", kindName, 12, record.Harmless),
}
