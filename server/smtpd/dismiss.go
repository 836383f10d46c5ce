package smtpd

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Dismiss ends the sessions in which a customer's server sends, or has sent: each hears 421 when it
// asks for something next. It does not wait.
func (s *Server) Dismiss(c relay.Client) {
	s.mu.Lock()
	var all []*session
	for x := range s.sessions {
		if who := x.sends.Load(); who != nil && *who == c {
			all = append(all, x)
		}
	}
	s.mu.Unlock()
	for _, x := range all {
		x.conn.Stop()
	}
}

// denied tells what a customer's server heard instead of "queued".
func (s *session) denied(from, to mail.Address, r mail.Reply) {
	if s.tx.who != nil && s.srv.deps.Denied != nil {
		s.srv.deps.Denied(*s.tx.who, r, from, to)
	}
}
