package smtpd

import (
	"context"
	"errors"
	"net/netip"
	"strings"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
)

// Authenticator verifies SMTP AUTH credentials. It is backed by auth.Authenticator.
type Authenticator interface {
	// Mechanisms returns the SASL mechanisms to offer, in order. secure reports whether the connection is
	// encrypted.
	Mechanisms(secure bool) []string
	// Begin starts an exchange with one of those mechanisms.
	Begin(ctx context.Context, mechanism string, client netip.Addr) (SASLExchange, error)
}

// SASLExchange is one authentication attempt (RFC 4954). Its errors are *mail.Error: Denied for wrong credentials,
// and Limit or Unavailable if the client should retry later.
type SASLExchange interface {
	sasl.Server
	// Client returns the authenticated client once Next has reported done.
	Client() relay.Client
	// Grant returns the result of the login once Next has reported done.
	Grant() credentials.Grant
	// TooExpensive reports whether the client has not answered a SCRAM challenge whose iteration count some clients
	// refuse.
	TooExpensive() bool
}

// checkAuthCommand rejects an AUTH command that is not allowed now. It returns false to let go-smtp handle the
// command.
func (s *session) checkAuthCommand(arg []byte) (strict.Response, bool) {
	mechanism, _, _ := strings.Cut(string(arg), " ")
	switch {
	case !s.canAuthenticate():
		return s.rejectCommand(syntaxError(502, 1, "AUTH not available"))
	case s.authClient != nil:
		return s.rejectCommand(badSequence("already authenticated"))
	case s.tx.open:
		return s.rejectCommand(badSequence("AUTH not allowed during a mail transaction"))
	case s.isTooWeakForAuth():
		return s.rejectCommand(tlsTooWeakForAuth())
	case s.supportsMechanism(mechanism):
		return strict.Response{}, false
	case s.isPlaintext() && s.listener.certs != nil:
		return s.rejectCommand(reject(reasonAuth, 538, mail.Status{5, 7, 11}, "encryption required for authentication; send STARTTLS first"))
	}
	return s.rejectCommand(syntaxError(504, 4, "unsupported authentication mechanism"))
}

func (s *session) canAuthenticate() bool { return s.listener.allowAuth && s.authenticator() != nil }

func tlsTooWeakForAuth() *rejection {
	return reject(reasonAuth, 538, mail.Status{5, 7, 11}, "authentication requires TLS 1.2 or later with a modern cipher").
		withDetail("update the client, or set relay.legacy_tls")
}

// isTooWeakForAuth reports whether AUTH is withheld because the connection uses outdated TLS.
func (s *session) isTooWeakForAuth() bool {
	return s.canAuthenticate() && s.conn.LegacyTLS() && !s.listener.legacyTLS
}

// authenticator returns the listener's own Authenticator, or else the server's.
func (s *session) authenticator() Authenticator {
	if s.listener.auth != nil {
		return s.listener.auth
	}
	return s.srv.deps.Auth
}

func (s *session) isPlaintext() bool {
	_, secure := s.conn.TLS()
	return !secure
}

func (s *session) supportsMechanism(mechanism string) bool {
	for _, m := range s.authenticator().Mechanisms(!s.isPlaintext()) {
		if strings.EqualFold(m, mechanism) {
			return true
		}
	}
	return false
}

// AuthMechanisms implements smtp.AuthSession.
func (s *session) AuthMechanisms() []string {
	if !s.canAuthenticate() || s.isTooWeakForAuth() {
		return nil
	}
	return s.fallbacks.mechanisms(s.authenticator().Mechanisms(!s.isPlaintext()))
}

// Auth implements smtp.AuthSession.
func (s *session) Auth(mechanism string) (_ sasl.Server, err error) {
	defer s.recoverPanic(&err)
	x, err := s.authenticator().Begin(s.srv.checkCtx, mechanism, s.client)
	if err != nil {
		return nil, s.replyError(authRejection(err))
	}
	s.fallbacks.exchange = x
	return authExchange{x, s}, nil
}

// authExchange wraps a SASLExchange and records a successful login in the session.
type authExchange struct {
	SASLExchange
	s *session
}

func (x authExchange) Next(response []byte) (challenge []byte, done bool, err error) {
	defer x.s.recoverPanic(&err)
	challenge, done, err = x.SASLExchange.Next(response)
	x.s.trace.SetAccount(x.Client().Login) // also trace failed logins
	if err != nil {
		return nil, false, x.s.replyError(authRejection(err))
	}
	if done {
		client := x.Client()
		x.s.authClient = &client
		x.s.watchGrant(x.Grant())
		return nil, false, authSuccessReply
	}
	return challenge, false, nil
}

// authSuccessReply is the 235 reply, returned as an error so that go-smtp does not mark the connection as
// authenticated. go-smtp never receives STARTTLS, after which the client must be able to authenticate again.
var authSuccessReply = &smtp.SMTPError{Code: 235, EnhancedCode: smtp.EnhancedCode{2, 7, 0}, Message: "authentication successful"}

// authRejection converts an authentication error to a reply (RFC 4954 section 6).
func authRejection(err error) *rejection {
	var e *mail.Error
	if errors.As(err, &e) && e.Kind == mail.Denied && e.Status == (mail.Status{5, 7, 13}) { // user account disabled
		return reject(reasonAuth, 525, e.Status, e.Error())
	}
	if errors.As(err, &e) && e.Kind == mail.Denied {
		return reject(reasonAuth, 535, mail.Status{5, 7, 8}, "username or password is wrong").withDetail("%v", err)
	}
	if errors.As(err, &e) && e.Kind == mail.Invalid {
		return syntaxError(501, 2, e.Error())
	}
	r := reject(reasonAuth, 454, mail.Status{4, 7, 0}, "temporary authentication failure; try again later").withDetail("%v", err)
	if errors.As(err, &e) && (e.Kind == mail.Limit || e.Kind == mail.Conflict) {
		r.Text = e.Error()
	}
	return r
}

var _ smtp.AuthSession = (*session)(nil)
