package smtpd

import (
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// The history is told of each attempt that this server refuses. Those that it takes are written
// down with the message.

// seen is what the history is told of a client.
func (s *session) seen() history.Attempt {
	return history.Attempt{Client: s.client, Helo: s.helo, From: s.tx.env.From}
}

// remember tells of a refusal before there is a message: of one recipient, or of nobody's mail.
func (s *session) remember(from, to mail.Address, r mail.Reply, why string) {
	if s.srv.deps.Refused == nil {
		return
	}
	a := s.seen()
	a.From = from
	if who := s.tx.who; who != nil {
		a.Login, a.Outbound = who.Login, true
	}
	if to != "" {
		if known, err := s.recipient(string(to)); err == nil { // it is as the client wrote it
			to = known
		}
		a.To = []mail.Address{to}
		if d, err := s.srv.deps.Directory.Lookup(to); err == nil && (d.Kind == directory.Customer || d.Kind == directory.Mailbox) {
			a.Login, a.Outbound = d.Account.Login, false
		}
	}
	s.refusedAs(a, r, why)
}

// rememberAll tells each customer's history of a message that was refused as a whole.
func (s *session) rememberAll(r mail.Reply, why string) {
	if s.srv.deps.Refused == nil {
		return
	}
	for _, t := range s.tx.targets() {
		s.rememberTarget(&t, r, why)
	}
}

func (s *session) rememberTarget(t *spool.Target, r mail.Reply, why string) {
	a := s.seen()
	a.Login, a.Size = t.Queue.Login(), s.tx.body.size
	if who := s.tx.who; who != nil && t.Queue.IsOutbound() {
		a.Login, a.Outbound = who.Login, true
	}
	for _, to := range t.To {
		a.To = append(a.To, to.Address)
	}
	s.refusedAs(a, r, why)
}

func (s *session) refusedAs(a history.Attempt, r mail.Reply, why string) {
	a.Verdict = history.Reject
	if r.Code == 0 || r.Temporary() {
		a.Verdict = history.Defer
	}
	if r.Code != 0 {
		a.Reply = r.String()
	}
	if a.Reason = why; why == "" {
		// Without the address that many begin with: attempts with one reason are counted together.
		a.Reason = r.Text
		if _, rest, ok := strings.Cut(r.Text, ">: "); ok && r.Text[0] == '<' {
			a.Reason = rest
		}
	}
	s.srv.deps.Refused(a)
}
