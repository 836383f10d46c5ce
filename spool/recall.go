package spool

import (
	"slices"

	"bsmtpd/mail"
)

// An operator's action must not change a message that is in transit, and only the session that has claimed its queue
// knows which are. The action therefore records a Recall in the claim, the session confirms it with a Settle, and the
// repeated action takes effect. The session continues with all other mail.

// maxRecalls limits the recalls of a claim. Further messages wait until there is room.
const maxRecalls = 2 * MaxItems

// Recall asks the session of a customer's queue not to send a message. It needs BoundsVersion.
type Recall struct {
	ID    mail.ID   `cbor:"1,keyasint"`
	Until mail.Time `cbor:"2,keyasint"` // when it expires, which also distinguishes it from earlier recalls of the message

	// IsConfirmed means that the message is not in transit, and that the session does not start it while the recall
	// is stored.
	IsConfirmed bool `cbor:"3,keyasint,omitempty"`
}

// canRecall reports whether single messages can be recalled from the session of q. An outbound session is stopped
// instead, because the action usually concerns spam.
func (txn *Txn) canRecall(q *Queue) bool { return q.Name.IsAccount() && txn.Since(BoundsVersion) }

// recall reports whether a message of q is certainly not in transit. If not, it asks the session to confirm that.
func (txn *Txn) recall(q *Queue, id mail.ID) bool {
	if !q.isClaimed(txn.Now) {
		return true
	}
	if !txn.canRecall(q) {
		return false
	}
	c := q.Claim
	c.expireRecalls(txn.Now)
	i := slices.IndexFunc(c.Recalls, func(r Recall) bool { return r.ID == id })
	switch {
	case i >= 0 && c.Recalls[i].IsConfirmed:
		q.dropRecall(id)
		return true
	case i < 0 && len(c.Recalls) < maxRecalls:
		c.Recalls = append(c.Recalls, Recall{ID: id, Until: txn.Now + reserveMicros})
	}
	return false
}

func (c *ActiveClaim) expireRecalls(now mail.Time) {
	c.Recalls = slices.DeleteFunc(c.Recalls, func(r Recall) bool { return r.Until <= now })
}

// dropRecall forgets the recall of a message that has left the queue.
func (q *Queue) dropRecall(id mail.ID) {
	if q.Claim != nil {
		q.Claim.Recalls = slices.DeleteFunc(q.Claim.Recalls, func(r Recall) bool { return r.ID == id })
	}
}

// confirmRecalls marks those of the given recalls that are still stored.
func (c *ActiveClaim) confirmRecalls(recalls []Recall, now mail.Time) {
	c.expireRecalls(now)
	for i := range c.Recalls {
		if slices.Contains(recalls, c.Recalls[i]) {
			c.Recalls[i].IsConfirmed = true
		}
	}
}

// reserveForRecalls keeps the next session from sending the recalled messages before the action is repeated.
func (q *Queue) reserveForRecalls() {
	for _, r := range q.Claim.Recalls {
		q.ReservedUntil = max(q.ReservedUntil, r.Until)
	}
}
