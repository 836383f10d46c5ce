// Package mirrors serves the API for mirrors, which are encrypted copies of a domain's mail. [Handler] implements
// its endpoints.
package mirrors

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Directory() directory.Reader
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Relay is the part of sending.Relay that this package uses.
type Relay interface {
	Prices() relay.Prices
}
