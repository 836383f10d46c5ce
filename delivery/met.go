package delivery

import (
	"errors"
	"time"

	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// lookAgain is how long servers that do not answer are set aside, or half of the time after which
// a queue is first tried again, if that is less: the one queue of a domain that has its servers
// for itself must find them looked for.
const lookAgain = time.Minute

// meets notes servers that cannot be used.
func (s *session) meets(ref *smtpclient.Refusal) {
	if ref.Final || !s.queue.IsOut() || s.ours {
		return
	}
	if ref.Reply.Code != 0 {
		s.slows(s.replies.Look(ref.Host, ref.Reply), ref.Host, ref.Local, ref.Reply)
	}
	words := smtpclient.Printable(ref.Error(), spool.MaxWordsBytes)
	s.note(func(n *notes) {
		switch {
		case ref.Unreached:
			n.met = Met{How: Unreached, Words: words, For: min(lookAgain, s.settings.OutRetryFirst/2)}
		case ref.Reply.Code != 0 && n.met.How == Unmet:
			n.met = Met{How: Slowed, Words: words}
		}
	})
}

// moved is where the mail for a domain goes that has become a customer's since it was sent: in DNS its
// servers are this one, and so the mail would go back to its sender.
func (s *session) moved() (t smtpclient.Target, ref *smtpclient.Refusal, ours bool) {
	d, err := s.dir.Domain(s.queue.Domain())
	if err != nil {
		return t, &smtpclient.Refusal{Err: err}, true
	}
	if d == nil {
		return t, nil, false
	}
	if !d.Pushed() { // since a moment: see box
		s.ours = true
		return t, &smtpclient.Refusal{Err: errors.New("the domain was just changed to local delivery")}, true
	}
	a, err := s.dir.Account(d.Login)
	if err != nil {
		return t, &smtpclient.Refusal{Err: err}, true
	}
	s.ours = true
	t, ref = routeTarget(d.Login, routeOf(a, d))
	return t, ref, true
}

// met is what the planner is to know of the servers that the session went to.
func (s *session) met(n *notes) Met {
	switch {
	case !s.queue.IsOut() || s.ours || n.met.How != Unmet:
		return n.met
	case n.answered > 0:
		return Met{How: Served}
	case n.lost:
		return Met{How: Slowed, Words: n.words}
	}
	return Met{}
}
