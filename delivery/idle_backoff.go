package delivery

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail that arrives during a session makes its queue due again immediately, and each session adds two commands to
// the Raft log of every node. Anything that keeps sessions from making progress, such as a bug or a condition that
// only sessions check, could therefore cause a busy loop. A queue with repeated idle sessions backs off
// exponentially. Logins and other causes more urgent than new mail are not delayed.

const (
	idleThreshold  = 2 // consecutive idle sessions allowed without backoff
	minIdleBackoff = time.Second
	maxIdleBackoff = 5 * time.Minute
	maxLoopPause   = 30 * time.Second // a session that comes later than this after its backoff is not part of a busy loop
	maxIdleQueues  = 10_000           // maximum number of queues tracked
)

// idleBackoff tracks the queues whose latest sessions were idle; see session.Result.Idle.
type idleBackoff map[spool.QueueName]idleState

// idleState holds a queue's number of consecutive idle sessions and the end of its backoff.
type idleState struct {
	count int
	until mail.Time
}

// record updates the backoff of q after a session.
func (b idleBackoff) record(q spool.QueueName, idle bool, now mail.Time) {
	if !idle {
		delete(b, q)
		return
	}
	i := b[q]
	if now > i.until.Add(maxLoopPause) { // such as a regular retry that skips rejected mail
		i.count = 0
	}
	i.until = now
	if i.count++; i.count > idleThreshold {
		i.until = now.Add(min(minIdleBackoff<<min(i.count-idleThreshold-1, 10), maxIdleBackoff))
	}
	if len(b) >= maxIdleQueues && i.count == 1 {
		clear(b) // restarts the backoff of all queues
	}
	b[q] = i
}

// notBefore returns the earliest time at which a session for the item may start.
func (b idleBackoff) notBefore(it AgendaItem) mail.Time {
	if it.Cause.Properties().Request {
		return it.At
	}
	return max(it.At, b[it.Queue].until)
}
