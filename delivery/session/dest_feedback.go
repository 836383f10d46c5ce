package session

import (
	"errors"
	"time"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// DestStatus is how servers in the world have met a session; numbers travel between nodes.
type DestStatus uint8

// What a session can learn of them.
const (
	DestUnknown     DestStatus = 0 // nothing
	DestOK          DestStatus = 1 // they talked about mail
	DestUnreachable DestStatus = 2 // none of them answered
	DestThrottled   DestStatus = 3 // they want fewer connections
	DestPaused      DestStatus = 4 // they want none for a while
)

// DestFeedback is what a session has seen of the servers in the world that it went to.
type DestFeedback struct {
	Status     DestStatus    `json:"how,omitempty"`
	Reason     string        `json:"words,omitempty"` // theirs, or the network's
	RetryAfter time.Duration `json:"for,omitempty"`   // until somebody looks again, when there is to be no connection
}

// unreachableRetryDelay is how long servers that do not answer are set aside, or half of the time after which
// a queue is first tried again, if that is less: the one queue of a domain that has its servers
// for itself must find them looked for.
const unreachableRetryDelay = time.Minute

// recordConnectError notes servers that cannot be used.
func (fb *remoteFeedback) recordConnectError(connErr *smtpclient.ConnectError) {
	if connErr.AppliesToAll || !fb.queue.IsOutbound() || fb.hosted {
		return
	}
	if connErr.Reply.Code != 0 {
		fb.applyThrottling(fb.replyRules.Match(connErr.Host, connErr.Reply), connErr.Host, connErr.Local, connErr.Reply)
	}
	reason := smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)
	fb.status.update(func(n *progress) {
		switch {
		case connErr.Unreachable:
			n.feedback = DestFeedback{Status: DestUnreachable, Reason: reason, RetryAfter: min(unreachableRetryDelay, fb.settings.OutboundRetryMin/2)}
		case connErr.Reply.Code != 0 && n.feedback.Status == DestUnknown:
			n.feedback = DestFeedback{Status: DestThrottled, Reason: reason}
		}
	})
}

// hostedTarget is where the mail for a domain goes that has become a customer's since it was sent: in DNS its
// servers are this one, and so the mail would go back to its sender.
func (s *Session) hostedTarget() (t smtpclient.Target, connErr *smtpclient.ConnectError, hosted bool) {
	d, err := s.deps.Directory.Domain(s.queue.Domain())
	if err != nil {
		return t, &smtpclient.ConnectError{Err: err}, true
	}
	if d == nil {
		return t, nil, false
	}
	if !d.IsPushed() { // since a moment: see box
		s.feedback.hosted = true
		return t, &smtpclient.ConnectError{Err: errors.New("the domain was just changed to local delivery")}, true
	}
	a, err := s.deps.Directory.Account(d.Login)
	if err != nil {
		return t, &smtpclient.ConnectError{Err: err}, true
	}
	s.feedback.hosted = true
	t, connErr = routeTarget(d.Login, routeOf(a, d))
	return t, connErr, true
}

// summary is what the planner is to know of the servers that the session went to.
func (fb *remoteFeedback) summary(n *progress) DestFeedback {
	switch {
	case !fb.queue.IsOutbound() || fb.hosted || n.feedback.Status != DestUnknown:
		return n.feedback
	case n.answered > 0:
		return DestFeedback{Status: DestOK}
	case n.connLost:
		return DestFeedback{Status: DestThrottled, Reason: n.reason}
	}
	return DestFeedback{}
}
