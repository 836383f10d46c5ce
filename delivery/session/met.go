package session

import (
	"errors"
	"time"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// Welcome is how servers in the world have met a session; numbers travel between nodes.
type Welcome uint8

// What a session can learn of them.
const (
	Unmet     Welcome = 0 // nothing
	Served    Welcome = 1 // they talked about mail
	Unreached Welcome = 2 // none of them answered
	Slowed    Welcome = 3 // they want fewer connections
	Paused    Welcome = 4 // they want none for a while
)

// Met is what a session has seen of the servers in the world that it went to.
type Met struct {
	How   Welcome       `json:"how,omitempty"`
	Words string        `json:"words,omitempty"` // theirs, or the network's
	For   time.Duration `json:"for,omitempty"`   // until somebody looks again, when there is to be no connection
}

// lookAgain is how long servers that do not answer are set aside, or half of the time after which
// a queue is first tried again, if that is less: the one queue of a domain that has its servers
// for itself must find them looked for.
const lookAgain = time.Minute

// meets notes servers that cannot be used.
func (fb *remoteFeedback) meets(ref *smtpclient.ConnectError) {
	if ref.AppliesToAll || !fb.queue.IsOutbound() || fb.ours {
		return
	}
	if ref.Reply.Code != 0 {
		fb.slows(fb.replies.Match(ref.Host, ref.Reply), ref.Host, ref.Local, ref.Reply)
	}
	words := smtpclient.Printable(ref.Error(), spool.MaxReplyTextBytes)
	fb.status.note(func(n *notes) {
		switch {
		case ref.Unreachable:
			n.met = Met{How: Unreached, Words: words, For: min(lookAgain, fb.settings.OutboundRetryMin/2)}
		case ref.Reply.Code != 0 && n.met.How == Unmet:
			n.met = Met{How: Slowed, Words: words}
		}
	})
}

// moved is where the mail for a domain goes that has become a customer's since it was sent: in DNS its
// servers are this one, and so the mail would go back to its sender.
func (s *Session) moved() (t smtpclient.Target, ref *smtpclient.ConnectError, ours bool) {
	d, err := s.deps.Directory.Domain(s.queue.Domain())
	if err != nil {
		return t, &smtpclient.ConnectError{Err: err}, true
	}
	if d == nil {
		return t, nil, false
	}
	if !d.IsPushed() { // since a moment: see box
		s.feedback.ours = true
		return t, &smtpclient.ConnectError{Err: errors.New("the domain was just changed to local delivery")}, true
	}
	a, err := s.deps.Directory.Account(d.Login)
	if err != nil {
		return t, &smtpclient.ConnectError{Err: err}, true
	}
	s.feedback.ours = true
	t, ref = routeTarget(d.Login, routeOf(a, d))
	return t, ref, true
}

// met is what the planner is to know of the servers that the session went to.
func (fb *remoteFeedback) met(n *notes) Met {
	switch {
	case !fb.queue.IsOutbound() || fb.ours || n.met.How != Unmet:
		return n.met
	case n.answered > 0:
		return Met{How: Served}
	case n.lost:
		return Met{How: Slowed, Words: n.words}
	}
	return Met{}
}
