package smtpd

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/smtpd/strict"
)

// What operators see of a session beside its lines, which the wire tells.

// traceStates are what a session is at from a command on.
var traceStates = map[string]string{
	"EHLO": "greeting", "HELO": "greeting", "AUTH": "authenticating", "MAIL": "MAIL FROM", "RCPT": "RCPT TO",
	"DATA": "receiving message", "BDAT": "receiving message", "RSET": "idle", "NOOP": "idle", "ETRN": "ETRN", "ATRN": "ATRN", "QUIT": "closing",
}

func (s *session) traceCommand(verb string) {
	if state := traceStates[verb]; state != "" {
		s.trace.SetState(state)
	}
}

// traceAddress is for MAIL and RCPT, before they are decided on: a refusal is what people look for.
func (s *session) traceAddress(recipient bool) {
	if !s.trace.IsTracing() {
		return
	}
	a, err := mail.ParseAddress(string(s.conn.Path()))
	if err != nil {
		return
	}
	s.trace.MatchAddress(a)
	if !recipient {
		return
	}
	if d, err := s.srv.deps.Directory.Lookup(a); err == nil && d.Account != nil {
		s.trace.SetAccount(d.Account.Login)
	}
}

func (s *session) traceRejection(f *strict.Fault) {
	switch s.conn.Verb() {
	case "MAIL", "RCPT":
		if f.Cause != strict.CauseBackend { // it has not come to the session
			s.traceAddress(s.conn.Verb() == "RCPT")
		}
	case "DATA", "BDAT":
	default:
		return
	}
	s.srv.deps.Traces.Inc(smtptrace.Rejected)
	switch verb := s.conn.Verb(); {
	case s.pendingRejection == nil || s.pendingRejection.detail == "":
	case verb == "DATA" || verb == "BDAT": // why may quote the message
		s.trace.Note(s.pendingRejection.reason + "; see the history for details")
	default:
		s.trace.Note(s.pendingRejection.detail)
	}
}

// traceAccount says whose the client is before it has said a word: it may never get further.
func (s *session) traceAccount() {
	switch {
	case s.authClient != nil:
		s.trace.SetAccount(s.authClient.Login)
	case s.trace.IsTracing() && s.srv.deps.OnDemand != nil: // not by customer, which would keep an answer that came too early
		login, _ := s.srv.deps.OnDemand.AccountByAddress(s.client)
		s.trace.SetAccount(login)
	}
}
