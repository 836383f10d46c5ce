package smtpd

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/smtpd/strict"
)

// What operators see of a session beside its lines, which the wire tells.

// doings are what a session is at from a command on.
var doings = map[string]string{
	"EHLO": "greeting", "HELO": "greeting", "AUTH": "authenticating", "MAIL": "MAIL FROM", "RCPT": "RCPT TO",
	"DATA": "receiving message", "BDAT": "receiving message", "RSET": "idle", "NOOP": "idle", "ETRN": "ETRN", "ATRN": "ATRN", "QUIT": "closing",
}

func (s *session) tapCommand(verb string) {
	if doing := doings[verb]; doing != "" {
		s.tap.SetState(doing)
	}
}

// tapAddress is for MAIL and RCPT, before they are decided on: a refusal is what people look for.
func (s *session) tapAddress(recipient bool) {
	if !s.tap.IsTracing() {
		return
	}
	a, err := mail.ParseAddress(string(s.conn.Path()))
	if err != nil {
		return
	}
	s.tap.MatchAddress(a)
	if !recipient {
		return
	}
	if d, err := s.srv.deps.Directory.Lookup(a); err == nil && d.Account != nil {
		s.tap.SetAccount(d.Account.Login)
	}
}

func (s *session) tapRefusal(f *strict.Fault) {
	switch s.conn.Verb() {
	case "MAIL", "RCPT":
		if f.Cause != strict.CauseBackend { // it has not come to the session
			s.tapAddress(s.conn.Verb() == "RCPT")
		}
	case "DATA", "BDAT":
	default:
		return
	}
	s.srv.deps.Board.Inc(smtptrace.Rejected)
	switch verb := s.conn.Verb(); {
	case s.told == nil || s.told.why == "":
	case verb == "DATA" || verb == "BDAT": // why may quote the message
		s.tap.Note(s.told.reason + "; see the history for details")
	default:
		s.tap.Note(s.told.why)
	}
}

// tapCustomer says whose the client is before it has said a word: it may never get further.
func (s *session) tapCustomer() {
	switch {
	case s.signed != nil:
		s.tap.SetAccount(s.signed.Login)
	case s.tap.IsTracing() && s.srv.deps.Turn != nil: // not by customer, which would keep an answer that came too early
		login, _ := s.srv.deps.Turn.AccountByAddress(s.client)
		s.tap.SetAccount(login)
	}
}
