package session

import (
	"time"

	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// DestStatus describes how the remote servers of an outbound queue responded to a session. The numeric values are
// sent between nodes.
type DestStatus uint8

// Values of DestStatus.
const (
	DestUnknown     DestStatus = 0 // no information
	DestOK          DestStatus = 1 // the servers replied to mail transactions
	DestUnreachable DestStatus = 2 // no server responded
	DestThrottled   DestStatus = 3 // the servers require fewer connections
	DestPaused      DestStatus = 4 // the servers accept no connections for a while
)

// DestFeedback reports the state of a session's remote servers to the scheduler.
type DestFeedback struct {
	Status     DestStatus    `json:"how,omitempty"`
	Reason     string        `json:"words,omitempty"` // the server's reply or the network error
	RetryAfter time.Duration `json:"for,omitempty"`   // delay before retrying an unreachable or paused destination

	Fault fault.Info `json:"fault,omitzero"` // describes the Reason of an unreachable or paused destination
}

// unreachableRetryDelay is how long an unreachable destination is skipped. The actual delay is at most half of a
// queue's first retry interval, so that a queue that shares its servers with no other queue is not skipped at its
// next retry.
const unreachableRetryDelay = time.Minute

// recordDestError updates the destination feedback after a failed outbound connection attempt.
func (a *attempt) recordDestError(connErr *smtpclient.ConnectError) {
	if connErr.AppliesToAll || !a.queue.IsOutbound() {
		return
	}
	if connErr.Reply.Code != 0 {
		a.applyThrottling(connErr.Host, connErr.Local, connErr.Reply)
	}
	reason := smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)
	switch f := &a.progress.feedback; {
	case connErr.Unreachable:
		delay := min(unreachableRetryDelay, a.Settings.OutboundRetryMin/2)
		*f = DestFeedback{Status: DestUnreachable, Reason: reason, RetryAfter: delay, Fault: connErr.Fault()}
	case connErr.Reply.Code != 0 && f.Status == DestUnknown:
		*f = DestFeedback{Status: DestThrottled, Reason: reason}
	}
}

// destFeedback returns what the session reports to the scheduler.
func (a *attempt) destFeedback(n *progress) DestFeedback {
	isOnlyLocal := a.plan.DefersUnsent && n.outcome().IsFailure()
	switch {
	case !a.queue.IsOutbound() || a.path.route.inMailbox || n.feedback.Status != DestUnknown:
		return n.feedback
	case n.answered > 0 && !isOnlyLocal:
		return DestFeedback{Status: DestOK}
	case n.connLost:
		return DestFeedback{Status: DestThrottled, Reason: n.reason}
	}
	return DestFeedback{}
}
