// Package nodes serves the API for cluster administration (ClusterHandler) and SMTP session tracing (TraceHandler).
package nodes

import (
	"bsmtpd/account/directory"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Directory() directory.Reader
}
