package machine

import "bsmtpd/mail"

// AuditTrace is the command that writes an audit record when a user traces SMTP sessions.
type AuditTrace struct {
	By          string     `cbor:"1,keyasint"`
	Account     mail.Login `cbor:"2,keyasint,omitempty"` // empty if the trace is not limited to one account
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
