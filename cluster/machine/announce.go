package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// Inform is a step of an announcement with the letter to its customer: both are done, or neither.
type Inform struct {
	Step   directory.AdvanceAnnouncement `cbor:"1,keyasint"`
	Letter spool.Enqueue                 `cbor:"2,keyasint"` // without Targets: nobody gets one
}

func applyInform(m *moves, c Inform, body []byte) (out spool.EnqueueResult, err error) {
	n, err := newNotice(c.Letter, "an announcement")
	if err != nil {
		return out, err
	}
	if out, err = n.enqueue(m, body); err != nil {
		return out, err
	}
	if out.ID == 0 && len(c.Letter.Targets) > 0 { // an account of ours that has just gone
		c.Step.NoContact++
	}
	return out, c.Step.Apply(m.Tx, m.Now, out.ID != 0)
}
