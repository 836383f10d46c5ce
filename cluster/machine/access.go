package machine

import (
	"bsmtpd/account/port25"
	"bsmtpd/spool"
)

// accessing is the deed of a command of package port25, which writes its own lines in the audit.
func accessing[C port25.Command]() deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (port25.Result, error) {
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectPort25})
		return applyAccess(m, c)
	})
}

// Notify is a letter about port 25 or a case, and the note that it was written: both are done, or neither.
type Notify struct {
	Told   port25.MarkNotified `cbor:"1,keyasint"`
	Letter spool.Enqueue       `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c Notify) notice() (notice, error) { return newNotice(c.Letter, "a port 25 notification") }

func (c Notify) record(m *moves) (send bool, err error) {
	_, err = c.Told.Apply(m.Tx, m.Now)
	return true, err
}
