package machine

import (
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Requeue stores a message that was recovered from a diverged node, under a new queue ID. It is
// proposed as a Screened command.
type Requeue struct {
	Message Arrive      `cbor:"1,keyasint"` // with exactly one target and one copy
	Hold    *spool.Hold `cbor:"2,keyasint,omitempty"`
}

// requeue ignores the quota, because the message has been acknowledged already. It never bounces:
// if the account does not exist, it returns mail.NotFound and changes nothing.
func requeue(m *moves, c Requeue, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	a := &c.Message.Message
	if len(a.Enqueue.Targets) != 1 || len(a.Copies) != 1 || a.Enqueue.SettlesDSN != nil {
		return spool.EnqueueResult{}, mail.Fail(mail.Invalid, "a requeued message has one queue, and is not a pending DSN")
	}
	a.Copies[0].Hold = c.Hold
	m.chargeAnyway()
	out, err := m.arrive(c.Message, body)
	if err != nil {
		return out, err
	}
	if out.ID == 0 {
		return out, mail.Fail(mail.NotFound, "queue "+string(a.Enqueue.Targets[0].Queue)+" does not accept the message")
	}
	return out, rules.Hold(&m.Txn, accepted(a.Enqueue.Targets, &out))
}
