// Package domaindns serves the API for the DNS records of customer domains: checks on request (CheckHandler) and
// periodic monitoring (MonitorHandler).
package domaindns

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Directory() directory.Reader
	Relay() relay.Reader
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Relay is the part of sending.Relay that this package uses.
type Relay interface {
	SPF() (monitored bool, include mail.Domain)
}
