package delivery

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail that came during a session makes its queue due at once, and each session costs two
// commands in the log of all nodes. So whatever keeps sessions from doing anything (a rule
// that they go by and the planner does not know, a bug) could become a loop. The brake lets
// a queue whose sessions learn nothing wait, each time twice as long. A login, or whoever
// else knows more than new mail does, is not held up.

const (
	idleThreshold  = 2 // sessions in a row that may learn nothing
	minIdleBackoff = time.Second
	maxIdleBackoff = 5 * time.Minute
	maxIdleQueues  = 10_000 // queues
)

// idleBackoff knows the queues whose last sessions learned nothing.
type idleBackoff map[spool.QueueName]idleState

type idleState struct {
	count int
	until mail.Time
}

// record hears of a session.
func (b idleBackoff) record(q spool.QueueName, idle bool, now mail.Time) {
	if !idle {
		delete(b, q)
		return
	}
	i := b[q]
	if i.count++; i.count > idleThreshold {
		i.until = now.Add(min(minIdleBackoff<<min(i.count-idleThreshold-1, 10), maxIdleBackoff))
	}
	if len(b) >= maxIdleQueues && i.count == 1 {
		clear(b) // they begin anew
	}
	b[q] = i
}

// notBefore is when an item may go that is due.
func (b idleBackoff) notBefore(it planItem) mail.Time {
	if it.Cause < spool.CauseNew {
		return it.At
	}
	return max(it.At, b[it.Queue].until)
}
