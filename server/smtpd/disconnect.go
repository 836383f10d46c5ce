package smtpd

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Disconnect ends the sessions in which c is submitting or has submitted mail. Each gets 421 in place of the reply
// to its next command. Disconnect does not wait.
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

// reportDenied passes a negative reply to Deps.OnRelayDenied if the client is a customer. reason is that of
// its rejection.
func (s *session) reportDenied(from, to mail.Address, r mail.Reply, reason string) {
	if s.tx.submitter == nil || s.srv.deps.OnRelayDenied == nil {
		return
	}
	cause := relay.RejectedOther
	if reason == relay.ReasonOpenCase {
		cause = relay.RejectedOpenCase
	}
	r.Text = mail.HideContent(r.Text) // "account explain" shows the reply to every role
	s.srv.deps.OnRelayDenied(*s.tx.submitter, r, cause, from, to)
}
