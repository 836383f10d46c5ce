package smtpd

import (
	"context"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
)

// GrantValidator detects that the credential of an authenticated client was revoked; auth.Authenticator implements it.
type GrantValidator interface {
	// Validate returns mail.Denied for a revoked credential. Other errors are temporary.
	Validate(context.Context, credentials.Grant) error
	// Watch calls revoked when Validate returns mail.Denied, until stop is called.
	Watch(ctx context.Context, g credentials.Grant, revoked func(error)) (stop func())
}

// watchedGrant is a connection's grant and the function that stops watching it for revocation.
type watchedGrant struct {
	credentials.Grant
	stop func()
}

// watchGrant makes the connection end when the credential that authenticated it is revoked.
func (s *session) watchGrant(g credentials.Grant) {
	s.dropGrant()
	if grants := s.srv.deps.Grants; grants != nil {
		s.grant.Store(&watchedGrant{g, grants.Watch(s.srv.checkCtx, g, func(err error) {
			s.srv.log.Info("closing a connection whose credential was revoked", "client", s.clientName, "login", g.Client.String(), "why", err)
			s.conn.Revoke()
		})})
	}
}

func (s *session) dropGrant() {
	if g := s.grant.Swap(nil); g != nil {
		g.stop()
	}
}

// checkGrant returns a temporary failure unless the client's credential, if it used one, is known to be valid.
// It must run before any check that could reject mail permanently because the account is gone.
func (s *session) checkGrant() *rejection {
	g := s.grant.Load()
	if g == nil {
		return nil
	}
	switch err := s.srv.deps.Grants.Validate(s.srv.checkCtx, g.Grant); {
	case err == nil:
		return nil
	case directory.IsMoving(err):
		return toRejection(err)
	case mail.KindOf(err) == mail.Denied:
		return rejectAndClose(reasonAuth, 421, mail.Status{4, 7, 0}, strict.RevokedText).withDetail("%v", err)
	default:
		return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "your login cannot be verified now; try again later").withDetail("%v", err)
	}
}
