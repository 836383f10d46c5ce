package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/spool"
)

// RecordListings notes which block lists have a customer's server, and queues the letter to him if he is to
// hear of it.
type RecordListings struct {
	Update relay.RecordListings `cbor:"1,keyasint"`
	Notice spool.Enqueue        `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c RecordListings) notice() (notice, error) { return newNotice(c.Notice, "a DNSBL notification") }

func (c RecordListings) record(tx *txn) (send bool, err error) {
	return c.Update.Apply(tx.Tx, tx.Now)
}
