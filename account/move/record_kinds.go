package move

import "bsmtpd/internal/record"

const (
	outgoingPrefix = "Mo/" // Outgoing
	jobPrefix      = "Mj/" // Job
	activePrefix   = "Ma/" // empty: index of the active outgoing moves
	incomingPrefix = "Mi/" // Incoming
	stagingPrefix  = "Ms/" // ID of the incoming move that holds the login's names

	kindName = "account moves"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	record.OfAccount(outgoingPrefix, "<login>", kindName, Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(jobPrefix, "<login>", kindName, Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(activePrefix, "<login>", kindName, Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(incomingPrefix, "<login>/<id>", kindName, Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(stagingPrefix, "<login>", kindName, Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
}
