package session

// Limits on a worker's consecutive unproductive connections.
const (
	MaxUnansweredConns = 2  // connections lost before any message was answered
	maxDeferredConns   = 20 // connections on which messages were only deferred
)

// reconnectPolicy decides whether a worker reconnects after losing its connection. It does no I/O.
//
// If a connection removed mail from the queue, the worker always reconnects immediately, because some servers
// accept only one message per connection. Unproductive connections are retried a limited number of times, so that
// one message that makes the server disconnect does not block the others. If the server disconnects on every
// message, the queue waits for its next retry.
type reconnectPolicy struct {
	unanswered int
	deferred   int
	wasReset   bool
}

// forgiveReset reports whether a reset is the first since mail left the queue, which does not count as a failure.
// completed is as in shouldReconnect.
func (p *reconnectPolicy) forgiveReset(completed int64) bool {
	if completed > 0 {
		*p = reconnectPolicy{}
		return true
	}
	isFirst := !p.wasReset
	p.wasReset = true
	return isFirst
}

// shouldReconnect records the outcome of a lost connection and reports whether to open another. answered is the
// number of messages that got a reply, and completed is how many of them had a recipient leave the queue. timedOut
// means that the server stopped responding instead of disconnecting, so another connection could waste as much
// time.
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
