package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/spool"
)

// RecordListings is the command that records which DNSBLs list a customer's server, and queues a notice to the
// customer if one is due.
type RecordListings struct {
	Update relay.RecordListings `cbor:"1,keyasint"`
	Notice spool.Enqueue        `cbor:"2,keyasint"` // has no Targets if there is no contact address
}

func (c RecordListings) notice() (notice, error) { return newNotice(c.Notice, "a DNSBL notification") }

func (c RecordListings) record(tx *txn) (send bool, err error) {
	return c.Update.Apply(tx.Tx, tx.Now)
}
