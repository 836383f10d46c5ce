package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// TrialTime is how far a dry run looks back.
const TrialTime = 24 * time.Hour

// Trial is what a rule would have matched.
type Trial struct {
	Since mail.Time // later than TrialTime ago where there was no time for more

	Looked  int64 // attempts
	Taken   int64 // messages that match, and were accepted
	Refused int64 // attempts that match, and were refused anyway
	PutOff  int64 // of Taken, those that a limit would have had no room for
	Queued  int64 // messages that the rule would keep at once

	Examples []Example // the newest of Taken, then some of Queued
	Unknown  []string  // what the figures cannot tell, in sentences
}

// Example is a message that matches.
type Example struct {
	ID     mail.ID
	At     mail.Time
	Mail   Mail
	Queued bool
}
