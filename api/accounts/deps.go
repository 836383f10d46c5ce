// Package accounts serves the API for accounts (Handler), user mailboxes (MailboxHandler), domains (DomainHandler),
// their filter settings (SettingsHandler) and recipients (RecipientHandler), bulk import and export (ImportHandler),
// and the audit log (AuditHandler).
package accounts

import (
	"context"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	RemoveAccount(context.Context, directory.RemoveAccount) error
	Act(context.Context, spool.Act) (spool.ActResult, error)
	Reassign(context.Context, spool.Reassign) (spool.ReassignResult, error)
	Suspend(context.Context, spool.Suspend) error
	CommonProtocol() (int, error)
	NewDryRun() (command.Proposer, directory.Reader, error)
	Spool() spool.Reader
	Policy() policy.Reader
	Directory() directory.Reader
	Credentials() credentials.Reader
	Quota() quota.Reader
	Relay() relay.Reader
	Learned() learned.Reader
	Settings() (spool.Settings, directory.Limits)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Mirror is the part of mirrors.Service that this package uses.
type Mirror interface {
	Catalog() catalog.Reader
}

// UserStore is the part of identity.UserStore that this package uses.
type UserStore interface {
	Users() users.Reader
}
