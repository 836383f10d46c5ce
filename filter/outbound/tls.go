package outbound

import (
	"context"
	"strings"

	"bsmtpd/mail"
)

// readTLSRequired reads "TLS-Required: No" (RFC 8689 section 5): the message may tell a postmaster that his TLS
// is broken. Nothing else is allowed there, or means anything.
func (tx *transaction) readTLSRequired(context.Context) error {
	if strings.EqualFold(strings.TrimSpace(tx.header.Get("TLS-Required")), "No") {
		tx.tls = mail.TLSOptional
	}
	return nil
}
