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
	Note   relay.NotePublished `cbor:"1,keyasint"`
	Letter spool.Enqueue       `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (m *moves) unpublished(c Unpublished, body []byte) (spool.Enqueued, error) {
	if c.Letter.Settles != nil {
		return spool.Enqueued{}, mail.Fail(mail.Invalid, "an SPF notification cannot settle a pending DSN")
	}
	if d, err := m.domain(c.Note.Domain); err != nil {
		return spool.Enqueued{}, err
	} else if d == nil || d.Login != c.Note.Login {
		return spool.Enqueued{}, mail.Fail(mail.NotFound, fmt.Sprintf("%s is no longer a domain of account %s", c.Note.Domain, c.Note.Login))
	}
	tell, err := c.Note.Apply(m.Tx, m.Now)
	if err != nil || !tell || len(c.Letter.Targets) == 0 {
		return spool.Enqueued{}, err
	}
	m.chargeAnyway()
	return m.Enqueue(c.Letter, body)
}
