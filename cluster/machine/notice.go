package machine

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// noticeCommand records a fact and queues the notice about it in one transaction. Several nodes may propose the same
// notice; the recorded fact ensures that it is sent once.
//
// Inform and spool.Digest record whether their notice was accepted, so they queue it first.
type noticeCommand interface {
	// notice validates the command and returns its notice.
	notice() (notice, error)

	// record stores the fact, and reports whether the notice is to be sent.
	record(m *moves) (send bool, err error)
}

// notifying adapts a noticeCommand to the command table.
func notifying[C noticeCommand]() deed {
	return handleWithBody(func(m *moves, c C, body []byte) (spool.EnqueueResult, error) {
		n, err := c.notice()
		if err != nil {
			return spool.EnqueueResult{}, err
		}
		if send, err := c.record(m); err != nil || !send {
			return spool.EnqueueResult{}, err
		}
		return n.enqueue(m, body)
	})
}

// notice is a message that the server has generated for a customer or an operator.
type notice struct {
	message  spool.Enqueue
	required bool // a message without targets is rejected instead of skipped
}

// newNotice validates a notice. description names it in the error.
func newNotice(message spool.Enqueue, description string) (notice, error) {
	if message.SettlesDSN != nil {
		return notice{}, mail.Fail(mail.Invalid, description+" cannot settle a pending DSN")
	}
	return notice{message: message}, nil
}

// enqueue queues the notice, even for accounts that are over quota.
func (n notice) enqueue(m *moves, body []byte) (spool.EnqueueResult, error) {
	m.chargeAnyway()
	if n.required {
		return m.Enqueue(n.message, body)
	}
	return m.EnqueueNotice(n.message, body)
}
