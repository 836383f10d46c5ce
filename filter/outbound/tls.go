package outbound

import (
	"context"
	"strings"

	"bsmtpd/mail"
)

// wishes reads "TLS-Required: No" (RFC 8689 section 5): the message may tell a postmaster that his TLS
// is broken. Nothing else is allowed there, or means anything.
func (v *visit) wishes(context.Context) error {
	if strings.EqualFold(strings.TrimSpace(v.header.Get("TLS-Required")), "No") {
		v.tls = mail.TLSOptional
	}
	return nil
}
