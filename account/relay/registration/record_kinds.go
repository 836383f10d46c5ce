package registration

import "bsmtpd/internal/record"

const (
	recordPrefix  = "Rq/" // accountRequests
	pendingPrefix = "Rv/" // marker of a pending request

	kindName = "relay settings, forwards and DKIM keys"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	RequestRecords,
	record.OfAccount(pendingPrefix, "<address>\x00<login>", kindName, 19, record.CleanedUp, record.Reindexed, record.NotRestored, record.Reported),
}

// RequestRecords is the kind that other packages refer to.
var RequestRecords = record.OfAccount(recordPrefix, "<login>", kindName, 19, record.CleanedUp, record.Frozen, record.NotRestored, record.Reported)
