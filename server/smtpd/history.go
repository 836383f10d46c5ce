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

// newAttempt is what the history is told of a client.
func (s *session) newAttempt() history.Attempt {
	return history.Attempt{Client: s.client, Helo: s.helo, From: s.tx.env.From}
}

// recordRejection tells of a refusal before there is a message: of one recipient, or of nobody's mail.
func (s *session) recordRejection(from, to mail.Address, r mail.Reply, detail string) {
	if s.srv.deps.OnRejected == nil {
		return
	}
	a := s.newAttempt()
	a.From = from
	if submitter := s.tx.submitter; submitter != nil {
		a.Login, a.Outbound = submitter.Login, true
	}
	if to != "" {
		if parsed, err := s.parseRecipient(string(to)); err == nil { // it is as the client wrote it
			to = parsed
		}
		a.To = []mail.Address{to}
		if d, err := s.srv.deps.Directory.Lookup(to); err == nil && (d.Kind == directory.Customer || d.Kind == directory.Mailbox) {
			a.Login, a.Outbound = d.Account.Login, false
		}
	}
	s.recordAttempt(a, r, detail)
}

// recordMessageRejection tells each customer's history of a message that was refused as a whole.
func (s *session) recordMessageRejection(r mail.Reply, detail string) {
	if s.srv.deps.OnRejected == nil {
		return
	}
	for _, t := range s.tx.targets() {
		s.recordTargetRejection(&t, r, detail)
	}
}

func (s *session) recordTargetRejection(t *spool.Target, r mail.Reply, detail string) {
	a := s.newAttempt()
	a.Login, a.Size = t.Queue.Login(), s.tx.body.size
	if submitter := s.tx.submitter; submitter != nil && t.Queue.IsOutbound() {
		a.Login, a.Outbound = submitter.Login, true
	}
	for _, to := range t.To {
		a.To = append(a.To, to.Address)
	}
	s.recordAttempt(a, r, detail)
}

func (s *session) recordAttempt(a history.Attempt, r mail.Reply, detail string) {
	a.Verdict = history.Reject
	if r.Code == 0 || r.Temporary() {
		a.Verdict = history.Defer
	}
	if r.Code != 0 {
		a.Reply = r.String()
	}
	if a.Reason = detail; detail == "" {
		// Without the address that many begin with: attempts with one reason are counted together.
		a.Reason = r.Text
		if _, rest, ok := strings.Cut(r.Text, ">: "); ok && r.Text[0] == '<' {
			a.Reason = rest
		}
	}
	s.srv.deps.OnRejected(a)
}
