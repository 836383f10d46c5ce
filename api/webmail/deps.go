// Package webmail serves the API for reading and sending mail in the portal. Handler implements the endpoints, and
// State holds what their requests share.
package webmail

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Spool() spool.Reader
	Directory() directory.Reader
	Now() mail.Time
}
