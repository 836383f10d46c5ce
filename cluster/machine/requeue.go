package machine

import (
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Requeue stores a message that was recovered from a diverged node, under a new queue ID. It is
// proposed as a Screened command.
type Requeue struct {
	Message EnqueueFiltered `cbor:"1,keyasint"` // with exactly one target and one copy
	Hold    *spool.Hold     `cbor:"2,keyasint,omitempty"`
}

// requeue ignores the quota, because the message has been acknowledged already. It never bounces:
// if the account does not exist, it returns mail.NotFound and changes nothing.
func requeue(tx *txn, c Requeue, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	msg := &c.Message.Message
	if len(msg.Enqueue.Targets) != 1 || len(msg.Copies) != 1 || msg.Enqueue.SettlesDSN != nil {
		return spool.EnqueueResult{}, mail.Fail(mail.Invalid, "a requeued message has one queue, and is not a pending DSN")
	}
	msg.Copies[0].Hold = c.Hold
	tx.allowOverQuota()
	out, err := tx.applyEnqueueFiltered(c.Message, body)
	if err != nil {
		return out, err
	}
	if out.ID == 0 {
		return out, mail.Fail(mail.NotFound, "queue "+string(msg.Enqueue.Targets[0].Queue)+" does not accept the message")
	}
	return out, rules.ApplyHolds(&tx.Txn, acceptedItems(msg.Enqueue.Targets, &out))
}
