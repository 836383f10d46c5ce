// Package filtering serves the API for allow and block lists (ListHandler), operator rules (RuleHandler), filter
// tests and training (SampleHandler), and shared spam votes (VoteHandler).
package filtering

import (
	"bsmtpd/account/directory"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	Spool() spool.Reader
	Lists() lists.Reader
	Directory() directory.Reader
	History() history.Reader
	Now() mail.Time // cluster time, for comparison with stored timestamps
}
