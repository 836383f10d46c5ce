// Package lineaccess serves the API for customers' access lines: port 25 blocking (Handler) and login events
// (LoginHandler).
package lineaccess

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Login(context.Context, directory.Event) (directory.EventResult, error)
	Spool() spool.Reader
	Directory() directory.Reader
	Relay() relay.Reader
	Settings() (spool.Settings, directory.Limits)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}
