package smtpd

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Disconnect ends the sessions in which a customer's server sends, or has sent: each hears 421 when it
// asks for something next. It does not wait.
func (s *Server) Disconnect(c relay.Client) {
	s.mu.Lock()
	var matching []*session
	for sess := range s.sessions {
		if submitter := sess.submitter.Load(); submitter != nil && *submitter == c {
			matching = append(matching, sess)
		}
	}
	s.mu.Unlock()
	for _, sess := range matching {
		sess.conn.Stop()
	}
}

// reportDenied tells what a customer's server heard instead of "queued".
func (s *session) reportDenied(from, to mail.Address, r mail.Reply) {
	if s.tx.submitter != nil && s.srv.deps.OnRelayDenied != nil {
		s.srv.deps.OnRelayDenied(*s.tx.submitter, r, from, to)
	}
}
