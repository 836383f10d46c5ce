package config

import (
	"fmt"

	"bsmtpd/mail"
)

// What of the file descriptors that the system allows goes to whom. The log and
// the database come first: a node that cannot open its own files is of no use.
const (
	maxStoreFiles   = 1000 // files of the database that are kept open, if there are plenty
	minStoreFiles   = 74   // pebble keeps 64, and some for itself
	reservedFiles   = 80   // the log, the listeners, what is being written, the processes that open strangers' files
	filesPerSession = 3    // a connection, its temporary file, and one that is turned away meanwhile
	minFileLimit    = 256
)

// FitFileLimit gives c with limits for which there are file descriptors, the number of the
// database's own, and what was lowered; empty: nothing. limit 0: not known.
func FitFileLimit(c Config, limit uint64) (_ Config, storeFiles int, warning string, err error) {
	if limit == 0 {
		return c, maxStoreFiles, "", nil
	}
	if limit < minFileLimit {
		return c, 0, "", mail.Fail(mail.Invalid, fmt.Sprintf("the open file limit is %d, but at least %d is required: raise it (ulimit -n, or LimitNOFILE in the service unit)", limit, minFileLimit))
	}
	files := int(min(limit, 1<<20))
	storeFiles = min(max(files/4, minStoreFiles), maxStoreFiles)
	available := files - storeFiles - reservedFiles
	connsPerAccount := max(c.Delivery.ConnectionsPerAccount, 1)
	// Whoever waits for a server in the world waits without this socket, too: nobody has to know.
	c.Delivery.MaxConnecting = min(c.Delivery.MaxConnecting, available/8)
	available -= c.Delivery.MaxConnecting
	// Who collects mail has what the others leave, or an eighth; two for a connection, as he may bring a message.
	needed := c.SMTPD.MaxConnections*filesPerSession + c.Delivery.Sessions*connsPerAccount + 2*c.API.MaxConnections
	c.Mailbox.MaxConnections = min(c.Mailbox.MaxConnections, max((available-needed)/2, available/8/2, 1))
	available -= 2 * c.Mailbox.MaxConnections
	if needed <= available {
		return c, storeFiles, "", nil
	}
	c.SMTPD.MaxConnections = min(c.SMTPD.MaxConnections, max(available/2/filesPerSession, 1))
	c.Delivery.Sessions = min(c.Delivery.Sessions, max(available/4/connsPerAccount, 1))
	c.API.MaxConnections = min(c.API.MaxConnections, max(available/4/2, 1))
	return c, storeFiles, fmt.Sprintf("reduced smtpd.max_connections to %d, delivery.sessions to %d and api.max_connections to %d", c.SMTPD.MaxConnections, c.Delivery.Sessions, c.API.MaxConnections), nil
}
