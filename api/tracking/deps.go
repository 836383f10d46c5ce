// Package tracking serves the API for the message history (HistoryHandler), and for event feeds and webhooks
// (EventHandler).
package tracking

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Spool() spool.Reader
	Directory() directory.Reader
	Folders() folders.Reader
	History() history.Reader
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Mirror is the part of mirrors.Service that this package uses.
type Mirror interface {
	Catalog() catalog.Reader
}
