package smtpd

import (
	"fmt"

	"bsmtpd/mail"
)

// setRequireTLS takes REQUIRETLS of MAIL, from who was offered it (RFC 8689 section 2).
func (s *session) setRequireTLS(required bool) *rejection {
	s.tx.tls = mail.TLSAsUsual
	if !required {
		return nil
	}
	if _, secure := s.conn.TLS(); !secure || !s.listener.allowRequireTLS {
		return syntaxError(555, 4, "REQUIRETLS is supported only over TLS and for outbound mail")
	}
	if s.srv.usesSmarthost() {
		return reject(reasonRelay, 550, mail.Status{5, 7, 30}, "REQUIRETLS cannot be guaranteed because all outbound mail is sent through a smarthost")
	}
	s.tx.tls = mail.TLSRequired
	return nil
}

// usesSmarthost reports whether mail to the world is in the hands of another server.
func (s *Server) usesSmarthost() bool { return s.deps.Smarthost != nil && s.deps.Smarthost() }

// requireTLSUnsupported refuses a recipient to whom no such message can go: what a customer's server promises
// to the next one, nobody here knows.
func requireTLSUnsupported(to mail.Address) error {
	return reject(reasonRelay, 550, mail.Status{5, 7, 30}, fmt.Sprintf("<%s>: REQUIRETLS is not supported for mail to this provider's customers; resend without it", to))
}

// tlsRequirement is what a message's way is to be; header is what its text says. "if the REQUIRETLS option is
// specified, the TLS-Required header field MUST be ignored" (RFC 8689 section 4.1).
func (t *transaction) tlsRequirement(header mail.TLS) mail.TLS {
	if t.tls == mail.TLSRequired {
		return t.tls
	}
	return header
}
