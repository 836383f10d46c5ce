package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/spool"
)

// Collect is Carry for mail that a local program has left in a file.
type Collect struct {
	Carry Carry       `cbor:"1,keyasint"`
	From  relay.Taken `cbor:"2,keyasint"`
}

// collect keeps it once, whoever asks again. mail.Exists: it is there.
func (m *moves) collect(c Collect, body []byte) (spool.Enqueued, error) {
	if err := c.From.Apply(m.Tx); err != nil {
		return spool.Enqueued{}, err
	}
	out, err := m.carry(c.Carry, body)
	if err == nil && out.ID == 0 {
		err = c.From.Undo(m.Tx)
	}
	return out, err
}
