package machine

import (
	"slices"

	"bsmtpd/account/move"
	"bsmtpd/cluster/move/records"
	"bsmtpd/cluster/schema"
	"bsmtpd/internal/record"
)

const (
	appliedKey  = "0/applied"  // 16 bytes: the last applied index (without its term) and the machine time
	settingsKey = "0/settings" // Settings
	protocolKey = "0/protocol" // 8 bytes: the active protocol version; absent before FirstStampedProtocol
	termPrefix  = "0/term/"    // Term
)

// RecordKinds declares all records in the state store: those of this package, and of all others.
var RecordKinds = slices.Concat(schema.Kinds, records.RecordKinds, record.Kinds{
	AppliedRecord,
	record.OfCluster(settingsKey, "", "replicated settings", 1, record.Reported),
	record.OfCluster(protocolKey, "", "protocol versions", FirstStampedProtocol, record.Harmless),
	record.OfCluster(termPrefix, "<term:8>", "Raft terms", TermRecordsProtocol, record.Harmless),
})

// AppliedRecord is the kind of the one record that Load needs to tell the time of a state.
var AppliedRecord = record.OfCluster(appliedKey, "", "log positions", 1, record.Harmless)

var moveGuard = move.NewGuard(schema.Kinds)
