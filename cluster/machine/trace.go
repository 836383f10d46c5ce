package machine

import "bsmtpd/mail"

// Traced leaves a line in the audit for who looks on at SMTP sessions.
type Traced struct {
	By      string     `cbor:"1,keyasint"`
	Account mail.Login `cbor:"2,keyasint,omitempty"` // whose; empty: not of one account
	What    string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Traced) NoResult() {}

func applyTraced(m *moves, c Traced) error {
	object := "sessions"
	if c.Account != "" {
		object = "account/" + string(c.Account)
	}
	return m.audit(c.By, "session trace", object, c.What, "")
}
