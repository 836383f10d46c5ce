package smtpd

import (
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/smtpd/strict"
)

// This file adds session state, addresses and accounts to live traces. strict.Conn traces the protocol lines.

// traceStates maps each command to the session state that traces show for it.
var traceStates = map[string]string{
	"EHLO": "greeting", "HELO": "greeting", "AUTH": "authenticating", "MAIL": "MAIL FROM", "RCPT": "RCPT TO",
	"DATA": "receiving message", "BDAT": "receiving message", "RSET": "idle", "NOOP": "idle", "ETRN": "ETRN", "ATRN": "ATRN", "QUIT": "closing",
}

func (s *session) traceCommand(verb string) {
	if state := traceStates[verb]; state != "" {
		s.trace.SetState(state)
	}
}

// traceAddress passes the MAIL or RCPT address to the trace. It runs before the address is checked, so that traces
// also match rejected addresses.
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
		s.trace.SetAccount(d.Holder().Login)
	}
}

func (s *session) traceRejection(f *strict.Fault) {
	switch s.conn.Verb() {
	case "MAIL", "RCPT":
		if f.Cause != strict.CauseBackend { // rejected before Mail or Rcpt was called
			s.traceAddress(s.conn.Verb() == "RCPT")
		}
	case "DATA", "BDAT":
	default:
		return
	}
	s.srv.deps.Traces.Inc(smtptrace.Rejected)
	switch verb := s.conn.Verb(); {
	case s.pendingRejection == nil || s.pendingRejection.detail == "":
	case verb == "DATA" || verb == "BDAT": // the detail may quote message content
		s.trace.Note(s.pendingRejection.reason + "; see the history for details")
	default:
		s.trace.Note(s.pendingRejection.detail)
	}
}

// traceAccount sets the trace's account at connection time, because the client may never send a command.
func (s *session) traceAccount() {
	switch {
	case s.authClient != nil:
		s.trace.SetAccount(s.authClient.Login)
	case s.trace.IsTracing() && s.srv.deps.OnDemand != nil: // avoid s.customer, which would cache the result too early
		login, _ := s.srv.deps.OnDemand.AccountByAddress(s.client)
		s.trace.SetAccount(login)
	}
}
