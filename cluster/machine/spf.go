package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RecordSPFStatus is the command that records whether the SPF record of a customer's domain authorizes this server,
// and queues a notice to the customer if one is due.
type RecordSPFStatus struct {
	Update relay.RecordSPFStatus `cbor:"1,keyasint"`
	Notice spool.Enqueue         `cbor:"2,keyasint"` // has no Targets if there is no contact address
}

func (c RecordSPFStatus) notice() (notice, error) { return newNotice(c.Notice, "an SPF notification") }

func (c RecordSPFStatus) record(tx *txn) (send bool, err error) {
	if d, err := tx.domain(c.Update.Domain); err != nil {
		return false, err
	} else if d == nil || d.Login != c.Update.Login {
		return false, mail.Failf(mail.NotFound, "%s is no longer a domain of account %s", c.Update.Domain, c.Update.Login)
	}
	return c.Update.Apply(tx.Tx, tx.Now)
}
