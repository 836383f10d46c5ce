package records

import (
	"bsmtpd/account/move"
	"bsmtpd/internal/record"
)

const (
	progressPrefix = "Ti/" // progress
	pinPrefix      = "Tb/" // pin, by the body's ID at the source

	kindName = "data of accounts that are moving here"
)

// RecordKinds declares the records of this package.
//
// They exist only at the destination, until Finish.
var RecordKinds = record.Kinds{
	record.OfAccount(progressPrefix, "<login>\x00<move>\x00", kindName, move.Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(pinPrefix, "<login>\x00<move>\x00<body>", kindName, move.Version, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
}
