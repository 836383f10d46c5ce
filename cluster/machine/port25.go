package machine

import (
	"bsmtpd/account/port25"
	"bsmtpd/spool"
)

// handlePort25 returns the handler for a command of package port25. These commands write their own audit records.
func handlePort25[C port25.Command]() handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (port25.Result, error) {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectPort25})
		return applyPort25(tx, c)
	})
}

// SendPort25Notice is the command that queues a notice about a port 25 exception or an abuse case and marks the
// notice as sent, atomically.
type SendPort25Notice struct {
	Mark   port25.MarkNotified `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"` // has no Targets if there is no contact address
}

func (c SendPort25Notice) notice() (notice, error) {
	return newNotice(c.Notice, "a port 25 notification")
}

func (c SendPort25Notice) record(tx *txn) (send bool, err error) {
	_, err = c.Mark.Apply(tx.Tx, tx.Now)
	return true, err
}
