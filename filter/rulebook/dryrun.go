package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// DryRunWindow is how far a dry run looks back.
const DryRunWindow = 24 * time.Hour

// DryRunResult is what a rule would have matched.
type DryRunResult struct {
	Since mail.Time // later than DryRunWindow ago where there was no time for more

	Scanned  int64 // attempts
	Accepted int64 // messages that match, and were accepted
	Rejected int64 // attempts that match, and were refused anyway
	Deferred int64 // of Taken, those that a limit would have had no room for
	Queued   int64 // messages that the rule would keep at once

	Examples []Example // the newest of Taken, then some of Queued
	Caveats  []string  // what the figures cannot tell, in sentences
}

// Example is a message that matches.
type Example struct {
	ID     mail.ID
	At     mail.Time
	Mail   Mail
	Queued bool
}
