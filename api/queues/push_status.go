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
	if c := q.Claim; c != nil && c.Until > now {
		if c.Since < requestedAt { // otherwise this is the session that the trigger started
			node = c.Node
		}
		return node, false, nil
	}
	if q.Messages > 0 && q.Messages <= q.Held || q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now) {
		return "", true, nil
	}
	suspended, err := rd.ActiveSuspension(name, now)
	return "", suspended != nil, err
}
