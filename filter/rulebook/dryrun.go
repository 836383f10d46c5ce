package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// DryRunWindow is how much of the message history a dry run examines.
const DryRunWindow = 24 * time.Hour

// DryRunResult describes the mail that a rule would have matched.
type DryRunResult struct {
	Since mail.Time // start of the period examined; less than DryRunWindow ago if the search was cut short

	Scanned  int64 // attempts examined
	Accepted int64 // matching messages that were accepted
	Rejected int64 // matching attempts that were refused anyway
	Deferred int64 // messages in Accepted that a limit rule would have deferred
	Queued   int64 // queued messages that the rule would hold or suspend immediately

	Examples []Example // the newest accepted matches, then some queued ones
	Caveats  []string  // limitations of the counts, as full sentences
}

// Example is a message that matched in a dry run.
type Example struct {
	ID     mail.ID
	At     mail.Time
	Mail   Mail
	Queued bool
}
