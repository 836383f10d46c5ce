package queues

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PushStatus reports, from this node's state, what keeps a queue triggered at requestedAt from getting a new push
// session. node is the node whose session had already claimed the queue, if any; the mail that this session leaves
// is retried immediately. held is true if holds or a suspension block all of the queue's mail.
func (s *Summarizer) PushStatus(name spool.QueueName, requestedAt mail.Time) (node string, held bool, err error) {
	rd, now := s.Node.Spool(), s.Node.Now()
	q, _, err := rd.Queue(name)
	if err != nil {
		return "", false, err
	}
	suspended, err := rd.ActiveSuspension(name, now)
	allHeld := q.Messages > 0 && q.Messages <= q.Held
	if allHeld || IsHoldActive(q.Hold, now) || suspended != nil {
		return "", true, err
	}
	if c := q.Claim; c != nil && c.Until > now && c.Since < requestedAt { // a later session is the one that the trigger started
		node = c.Node
	}
	return node, false, err
}
