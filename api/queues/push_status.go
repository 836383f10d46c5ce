package queues

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PushStatus says what stands between a queue that was made due and a new push session, as
// this node's rows tell. node: a session of that node had the queue before; whatever it
// leaves is tried at once. held: nothing can be pushed.
func (s *Summarizer) PushStatus(name spool.QueueName, requestedAt mail.Time) (node string, held bool, err error) {
	rd, now := s.Node.Spool(), s.Node.Now()
	q, _, err := rd.Queue(name)
	if err != nil {
		return "", false, err
	}
	if c := q.Claim; c != nil && c.Until > now {
		if c.Since < requestedAt { // or it is the session that was asked for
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
