// Package sending serves the API for outbound mail: relay servers and their limits (ServerHandler), customers'
// requests for servers (RequestHandler), forwards (ForwardHandler), DKIM keys (DKIMHandler) and usage (UsageHandler).
package sending

import (
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	Directory() directory.Reader
	Settings() (spool.Settings, directory.Limits)
	Relay() relay.Reader
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Mirror is the part of mirrors.Service that this package uses.
type Mirror interface {
	Catalog() catalog.Reader
	Terms() (maxRetention time.Duration, pricePerDay relay.Money, maxBytes int64)
}
