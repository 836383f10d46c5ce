// Package identity serves the API for portal sessions (SessionHandler), users (UserHandler) and passwords
// (PasswordHandler).
package identity

import (
	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	Policy() policy.Reader
	Directory() directory.Reader
	Settings() (spool.Settings, directory.Limits)
	Credentials() credentials.Reader
	CommonProtocol() (int, error)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}
