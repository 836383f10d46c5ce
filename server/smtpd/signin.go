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

// SignIn finds out who a client is that gives a name and a password; auth.Authenticator does.
type SignIn interface {
	// Mechanisms are those that a client may use, in the order in which they are offered. secure:
	// nobody listens to the connection.
	Mechanisms(secure bool) []string
	// Begin starts an exchange by one of them.
	Begin(ctx context.Context, mechanism string, client netip.Addr) (Exchange, error)
}

// Exchange is one attempt to sign in (RFC 4954). Its errors are *mail.Error: Denied for a wrong
// name or password, Limit and Unavailable where the client has to come again.
type Exchange interface {
	sasl.Server
	// Client is who has signed in, once Next was done.
	Client() relay.Client
	// Grant is the result of the login, once Next was done.
	Grant() credentials.Grant
}

// mayAuth says why a client cannot sign in now; else go-smtp goes on.
func (s *session) mayAuth(arg []byte) (strict.Response, bool) {
	word, _, _ := strings.Cut(string(arg), " ")
	switch {
	case !s.signs():
		return s.answer(syntax(502, 1, "AUTH not available"))
	case s.signed != nil:
		return s.answer(badSequence("already authenticated"))
	case s.tx.open:
		return s.answer(badSequence("AUTH not allowed during a mail transaction"))
	case s.offered(word):
		return strict.Response{}, false
	case s.insecure() && s.at.tls != nil:
		return s.answer(refuse(reasonSignIn, 538, mail.Status{5, 7, 11}, "encryption required for authentication; send STARTTLS first"))
	}
	return s.answer(syntax(504, 4, "unsupported authentication mechanism"))
}

func (s *session) signs() bool { return s.at.signs && s.desk() != nil }

// desk is who signs in the clients of this listener.
func (s *session) desk() SignIn {
	if s.at.desk != nil {
		return s.at.desk
	}
	return s.srv.deps.SignIn
}

func (s *session) insecure() bool {
	_, secure := s.conn.TLS()
	return !secure
}

func (s *session) offered(mechanism string) bool {
	for _, m := range s.AuthMechanisms() {
		if strings.EqualFold(m, mechanism) {
			return true
		}
	}
	return false
}

// AuthMechanisms implements smtp.AuthSession.
func (s *session) AuthMechanisms() []string {
	if !s.signs() {
		return nil
	}
	return s.desk().Mechanisms(!s.insecure())
}

// Auth implements smtp.AuthSession.
func (s *session) Auth(mechanism string) (_ sasl.Server, err error) {
	defer s.caught(&err)
	x, err := s.desk().Begin(s.srv.looks, mechanism, s.client)
	if err != nil {
		return nil, s.say(refusalOfSignIn(err))
	}
	return signingIn{x, s}, nil
}

// signingIn notes who has signed in.
type signingIn struct {
	Exchange
	s *session
}

func (x signingIn) Next(response []byte) (challenge []byte, done bool, err error) {
	defer x.s.caught(&err)
	challenge, done, err = x.Exchange.Next(response)
	x.s.tap.SetAccount(x.Client().Login) // also of a wrong password
	if err != nil {
		return nil, false, x.s.say(refusalOfSignIn(err))
	}
	if done {
		who := x.Client()
		x.s.signed, x.s.signedSecure = &who, !x.s.insecure()
		x.s.watchGrant(x.Grant())
		return nil, false, signedIn
	}
	return challenge, false, nil
}

// signedIn is how go-smtp hears that a client has signed in: as an error, for then it does not
// remember it. It never learns of STARTTLS, after which the client may, and must, log in again.
var signedIn = &smtp.SMTPError{Code: 235, EnhancedCode: smtp.EnhancedCode{2, 7, 0}, Message: "authentication successful"}

// refusalOfSignIn has the codes of RFC 4954 section 6.
func refusalOfSignIn(err error) *refusal {
	var e *mail.Error
	if errors.As(err, &e) && e.Kind == mail.Denied && e.Status == (mail.Status{5, 7, 13}) { // user account disabled
		return refuse(reasonSignIn, 525, e.Status, e.Error())
	}
	if errors.As(err, &e) && e.Kind == mail.Denied {
		return refuse(reasonSignIn, 535, mail.Status{5, 7, 8}, "username or password is wrong").because("%v", err)
	}
	if errors.As(err, &e) && e.Kind == mail.Invalid {
		return syntax(501, 2, e.Error())
	}
	r := refuse(reasonSignIn, 454, mail.Status{4, 7, 0}, "temporary authentication failure; try again later").because("%v", err)
	if errors.As(err, &e) && (e.Kind == mail.Limit || e.Kind == mail.Conflict) {
		r.Text = e.Error()
	}
	return r
}

var _ smtp.AuthSession = (*session)(nil)
