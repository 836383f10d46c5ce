package outbound

import (
	"context"
	"strings"

	"bsmtpd/mail"
)

// readTLSRequired applies the header "TLS-Required: No" (RFC 8689 section 5), which lets a message reach a
// postmaster whose TLS is broken. No other value is defined.
func (tx *transaction) readTLSRequired(context.Context) error {
	if strings.EqualFold(strings.TrimSpace(tx.header.Get("TLS-Required")), "No") {
		tx.tls = mail.TLSOptional
	}
	return nil
}
