package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// SendAnnouncement is a step of an announcement with the letter to its customer: both are done, or neither.
type SendAnnouncement struct {
	Advance directory.AdvanceAnnouncement `cbor:"1,keyasint"`
	Notice  spool.Enqueue                 `cbor:"2,keyasint"` // without Targets: nobody gets one
}

func sendAnnouncement(tx *txn, c SendAnnouncement, body []byte) (out spool.EnqueueResult, err error) {
	n, err := newNotice(c.Notice, "an announcement")
	if err != nil {
		return out, err
	}
	if out, err = n.enqueue(tx, body); err != nil {
		return out, err
	}
	if out.ID == 0 && len(c.Notice.Targets) > 0 { // an account of ours that has just gone
		c.Advance.NoContact++
	}
	return out, c.Advance.Apply(tx.Tx, tx.Now, out.ID != 0)
}
