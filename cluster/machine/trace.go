package machine

import "bsmtpd/mail"

// AuditTrace leaves a line in the audit for who looks on at SMTP sessions.
type AuditTrace struct {
	By          string     `cbor:"1,keyasint"`
	Account     mail.Login `cbor:"2,keyasint,omitempty"` // whose; empty: not of one account
	Description string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (AuditTrace) NoResult() {}

func auditTrace(tx *txn, c AuditTrace) error {
	object := "sessions"
	if c.Account != "" {
		object = "account/" + string(c.Account)
	}
	return tx.audit(c.By, "session trace", object, c.Description, "")
}
