// Package sending serves the API for outbound mail: relay servers and their limits, forwards, DKIM keys and usage.
// Each has its own handler type.
package sending

import (
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	Directory() directory.Reader
	Relay() relay.Reader
	Now() mail.Time // what times in rows are compared with
}

// Mirror is the part of mirrors.Service that this package uses.
type Mirror interface {
	Catalog() catalog.Reader
	Terms() (maxRetention time.Duration, pricePerDay relay.Money, maxBytes int64)
}
