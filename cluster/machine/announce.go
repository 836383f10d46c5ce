package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Inform is a step of an announcement with the letter to its customer: both are done, or neither.
type Inform struct {
	Step   directory.Inform `cbor:"1,keyasint"`
	Letter spool.Enqueue    `cbor:"2,keyasint"` // without Targets: nobody gets one
}

func (m *moves) inform(c Inform, body []byte) (out spool.Enqueued, err error) {
	if c.Letter.Settles != nil {
		return out, mail.Fail(mail.Invalid, "an announcement cannot settle a pending DSN")
	}
	if len(c.Letter.Targets) > 0 {
		m.chargeAnyway()
		if out, err = m.Enqueue(c.Letter, body); err != nil {
			return out, err
		}
		if out.ID == 0 { // an account of ours that has just gone
			c.Step.Silent++
		}
	}
	return out, c.Step.Apply(m.Tx, m.Now, out.ID != 0)
}
