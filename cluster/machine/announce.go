package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// SendAnnouncement is the command that advances an announcement by one step and queues the notice to that step's
// customer, atomically.
type SendAnnouncement struct {
	Advance directory.AdvanceAnnouncement `cbor:"1,keyasint"`
	Notice  spool.Enqueue                 `cbor:"2,keyasint"` // has no Targets if the step sends no notice
}

func sendAnnouncement(tx *txn, c SendAnnouncement, body []byte) (out spool.EnqueueResult, err error) {
	n, err := newNotice(c.Notice, "an announcement")
	if err != nil {
		return out, err
	}
	if out, err = n.enqueue(tx, body); err != nil {
		return out, err
	}
	if out.ID == 0 && len(c.Notice.Targets) > 0 { // the local recipient's account was just removed
		c.Advance.NoContact++
	}
	return out, c.Advance.Apply(tx.Tx, tx.Now, out.ID != 0)
}
