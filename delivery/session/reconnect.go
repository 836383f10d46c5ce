package session

// How many connections in a row a lane makes that bring little.
const (
	MaxUnansweredConns = 2  // lost without an answer for any message
	maxDeferredConns   = 20 // on which messages were only deferred
)

// reconnectPolicy says whether a lane makes another connection when the server has ended one. A
// connection that took something of the queue away is followed by the next at once, however
// often that happens: some servers take one message on each. A message at which the server
// hangs up without a word must not keep the others from a try; but a server that does so with
// all of them is left alone until the queue is due again. It is pure.
type reconnectPolicy struct {
	unanswered int
	deferred   int
}

// shouldReconnect takes what the last connection brought: messages that were answered for, and of them
// those of which a recipient has left the queue. hung: the server did not hang up, it was
// silent, and another connection may cost as long.
func (p *reconnectPolicy) shouldReconnect(answered, completed int64, timedOut bool) bool {
	switch {
	case completed > 0:
		*p = reconnectPolicy{}
		return true
	case answered > 0:
		p.unanswered = 0
		p.deferred++
	default:
		p.unanswered++
		if timedOut {
			return false
		}
	}
	return p.unanswered < MaxUnansweredConns && p.deferred < maxDeferredConns
}
