package inbox

import "bsmtpd/internal/record"

const (
	linkPrefix = "Pi/" // Link
	codePrefix = "Pj/" // the login of a link, by the digest of its code
	sentPrefix = "Pl/" // sentLog

	kindName = "emergency inbox links"
)

// RecordKinds declares the records of this package. A move or a restore of an account copies none of them. A full restore
// and a salvage discard the links, because an older state could revive a revoked link.
var RecordKinds = record.Kinds{
	record.OfAccount(linkPrefix, "<login>\x00<link>", kindName, Version,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Discarded),
	record.OfAccount(codePrefix, "<digest>", kindName, Version,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Discarded),
	record.OfAccount(sentPrefix, "<login>\x00<address>", "sending counters of emergency inboxes", Version,
		record.Deleted, record.NotMoved, record.NotRestored, record.Harmless),
}
