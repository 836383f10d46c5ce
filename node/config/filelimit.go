package config

import (
	"fmt"

	"bsmtpd/mail"
)

// What of the file descriptors that the system allows goes to whom. The log and
// the database come first: a node that cannot open its own files is of no use.
const (
	mostRowFiles  = 1000 // files of the database that are kept open, if there are plenty
	leastRowFiles = 74   // pebble keeps 64, and some for itself
	ownFiles      = 80   // the log, the listeners, what is being written, the processes that open strangers' files
	perSession    = 3    // a connection, its temporary file, and one that is turned away meanwhile
	leastFiles    = 256
)

// FitFileLimit gives c with limits for which there are file descriptors, the number of the
// database's own, and what was lowered; empty: nothing. limit 0: not known.
func FitFileLimit(c Config, limit uint64) (_ Config, rows int, lowered string, err error) {
	if limit == 0 {
		return c, mostRowFiles, "", nil
	}
	if limit < leastFiles {
		return c, 0, "", mail.Fail(mail.Invalid, fmt.Sprintf("the open file limit is %d, but at least %d is required: raise it (ulimit -n, or LimitNOFILE in the service unit)", limit, leastFiles))
	}
	files := int(min(limit, 1<<20))
	rows = min(max(files/4, leastRowFiles), mostRowFiles)
	rest := files - rows - ownFiles
	pushes := max(c.Delivery.ConnectionsPerAccount, 1)
	// Whoever waits for a server in the world waits without this socket, too: nobody has to know.
	c.Delivery.MaxConnecting = min(c.Delivery.MaxConnecting, rest/8)
	rest -= c.Delivery.MaxConnecting
	// Who collects mail has what the others leave, or an eighth; two for a connection, as he may bring a message.
	needed := c.SMTPD.MaxConnections*perSession + c.Delivery.Sessions*pushes + 2*c.API.MaxConnections
	c.Mailbox.MaxConnections = min(c.Mailbox.MaxConnections, max((rest-needed)/2, rest/8/2, 1))
	rest -= 2 * c.Mailbox.MaxConnections
	if needed <= rest {
		return c, rows, "", nil
	}
	c.SMTPD.MaxConnections = min(c.SMTPD.MaxConnections, max(rest/2/perSession, 1))
	c.Delivery.Sessions = min(c.Delivery.Sessions, max(rest/4/pushes, 1))
	c.API.MaxConnections = min(c.API.MaxConnections, max(rest/4/2, 1))
	return c, rows, fmt.Sprintf("reduced smtpd.max_connections to %d, delivery.sessions to %d and api.max_connections to %d", c.SMTPD.MaxConnections, c.Delivery.Sessions, c.API.MaxConnections), nil
}
