package config

import (
	"fmt"

	"bsmtpd/mail"
)

// The file descriptor budget. The Raft log and the state store have priority, because a node that cannot open its
// own files cannot work at all.
const (
	maxStoreFiles   = 1000 // open state store files when descriptors are plentiful
	minStoreFiles   = 74   // Pebble's minimum of 64, plus some for internal use
	reservedFiles   = 80   // Raft log, listeners, files being written and attachment inspection processes
	filesPerSession = 3    // a connection, its temporary file, and another connection being rejected
	minFileLimit    = 256
)

// FitFileLimit returns c with its connection limits lowered to fit the open file limit, and the number of
// descriptors for the state store. The warning is set if the SMTP, delivery or API limits had to be lowered. A
// limit of 0 means unknown.
func FitFileLimit(c Config, limit uint64) (_ Config, storeFiles int, warning string, err error) {
	if limit == 0 {
		return c, maxStoreFiles, "", nil
	}
	if limit < minFileLimit {
		return c, 0, "", mail.Failf(mail.Invalid, "the open file limit is %d, but at least %d is required: raise it (ulimit -n, or LimitNOFILE in the service unit)", limit, minFileLimit)
	}
	files := int(min(limit, 1<<20))
	storeFiles = min(max(files/4, minStoreFiles), maxStoreFiles)
	available := files - storeFiles - reservedFiles
	// This reduction needs no warning: deliveries that wait for a remote server then wait without a socket.
	c.Delivery.MaxConnecting = min(c.Delivery.MaxConnecting, available/8)
	available -= c.Delivery.MaxConnecting
	// Mailbox clients get what the other services leave, but at least one eighth. Each connection counts twice,
	// because the client may upload a message.
	needed := c.SMTPD.MaxConnections*filesPerSession + c.Delivery.Sessions + 2*c.API.MaxConnections
	c.Mailbox.MaxConnections = min(c.Mailbox.MaxConnections, max((available-needed)/2, available/8/2, 1))
	available -= 2 * c.Mailbox.MaxConnections
	if needed <= available {
		return c, storeFiles, "", nil
	}
	c.SMTPD.MaxConnections = min(c.SMTPD.MaxConnections, max(available/2/filesPerSession, 1))
	c.Delivery.Sessions = min(c.Delivery.Sessions, max(available/4, 1))
	c.API.MaxConnections = min(c.API.MaxConnections, max(available/4/2, 1))
	return c, storeFiles, fmt.Sprintf("reduced smtpd.max_connections to %d, delivery.sessions to %d and api.max_connections to %d", c.SMTPD.MaxConnections, c.Delivery.Sessions, c.API.MaxConnections), nil
}
