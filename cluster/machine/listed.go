package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Listed notes which block lists have a customer's server, and queues the letter to him if he is to
// hear of it.
type Listed struct {
	Note   relay.NoteLists `cbor:"1,keyasint"`
	Letter spool.Enqueue   `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (m *moves) listed(c Listed, body []byte) (spool.Enqueued, error) {
	if c.Letter.Settles != nil {
		return spool.Enqueued{}, mail.Fail(mail.Invalid, "a DNSBL notification cannot settle a pending DSN")
	}
	tell, err := c.Note.Apply(m.Tx, m.Now)
	if err != nil || !tell || len(c.Letter.Targets) == 0 {
		return spool.Enqueued{}, err
	}
	m.chargeAnyway()
	return m.Enqueue(c.Letter, body)
}
