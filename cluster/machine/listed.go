package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/spool"
)

// Listed notes which block lists have a customer's server, and queues the letter to him if he is to
// hear of it.
type Listed struct {
	Note   relay.RecordListings `cbor:"1,keyasint"`
	Letter spool.Enqueue        `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c Listed) notice() (notice, error) { return newNotice(c.Letter, "a DNSBL notification") }

func (c Listed) record(m *moves) (send bool, err error) {
	return c.Note.Apply(m.Tx, m.Now)
}
