package machine

import (
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Unpublished notes whether the record of a customer's domain lets this server send, and queues the
// letter to him if he is to hear of it.
type Unpublished struct {
	Note   relay.RecordSPFStatus `cbor:"1,keyasint"`
	Letter spool.Enqueue         `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c Unpublished) notice() (notice, error) { return newNotice(c.Letter, "an SPF notification") }

func (c Unpublished) record(m *moves) (send bool, err error) {
	if d, err := m.domain(c.Note.Domain); err != nil {
		return false, err
	} else if d == nil || d.Login != c.Note.Login {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("%s is no longer a domain of account %s", c.Note.Domain, c.Note.Login))
	}
	return c.Note.Apply(m.Tx, m.Now)
}
