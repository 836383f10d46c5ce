package credentials

import "bsmtpd/internal/record"

const (
	secretPrefix = "Ps/" // Secret
	atrnPrefix   = "Pt/" // ATRNSecret

	kindName = "users and passwords"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfAccount(secretPrefix, "<login>\x00<server>", kindName, 6, record.Deleted, record.Frozen, record.Restored, record.Reported),
	record.OfAccount(atrnPrefix, "<login>\x00", kindName, 6, record.Deleted, record.Frozen, record.Restored, record.Reported),
}
