package queues

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Pushing says what stands between a queue that was made due and a new push session, as
// this node's rows tell. node: a session of that node had the queue before; whatever it
// leaves is tried at once. held: nothing can be pushed.
func (s *Summarizer) Pushing(name spool.QueueName, asked mail.Time) (node string, held bool, err error) {
	rows, now := s.Node.Spool(), s.Node.Now()
	q, _, err := rows.Queue(name)
	if err != nil {
		return "", false, err
	}
	if c := q.Claim; c != nil && c.Until > now {
		if c.Since < asked { // or it is the session that was asked for
			node = c.Node
		}
		return node, false, nil
	}
	if q.Messages > 0 && q.Messages <= q.Held || q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now) {
		return "", true, nil
	}
	suspended, err := rows.ActiveSuspension(name, now)
	return "", suspended != nil, err
}
