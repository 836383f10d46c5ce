// Package topology looks up the provider's own addresses (Addresses), and serves the API that publishes them to
// customers (SourceHandler).
package topology

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	command.Proposer
	Directory() directory.Reader
	Settings() (spool.Settings, directory.Limits)
	Now() mail.Time // cluster time, for comparison with stored timestamps
}

// Cluster is the part of nodes.Cluster that this package uses.
type Cluster interface {
	State(ctx context.Context) (wire.Cluster, error)
}
