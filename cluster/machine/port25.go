package machine

import (
	"bsmtpd/account/port25"
	"bsmtpd/spool"
)

// handlePort25 is the deed of a command of package port25, which writes its own lines in the audit.
func handlePort25[C port25.Command]() handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (port25.Result, error) {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectPort25})
		return applyPort25(tx, c)
	})
}

// SendPort25Notice is a letter about port 25 or a case, and the note that it was written: both are done, or neither.
type SendPort25Notice struct {
	Mark   port25.MarkNotified `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c SendPort25Notice) notice() (notice, error) {
	return newNotice(c.Notice, "a port 25 notification")
}

func (c SendPort25Notice) record(tx *txn) (send bool, err error) {
	_, err = c.Mark.Apply(tx.Tx, tx.Now)
	return true, err
}
