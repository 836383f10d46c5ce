package auth

import (
	"bytes"
	"context"
	"net/netip"
	"strings"

	"github.com/emersion/go-sasl"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Exchange is one SASL authentication exchange (RFC 4422). It returns the errors of Authenticator.Check, and
// mail.Invalid if the client violates the mechanism.
type Exchange interface {
	sasl.Server
	// Client returns the authenticated client, once Next has reported done.
	Client() relay.Client
	// Grant returns the result of the login, once Next has reported done.
	Grant() credentials.Grant
	// TooExpensive reports whether the client has not answered a SCRAM challenge whose iteration count exceeds
	// pwhash.MaxPortableRounds. A login with another mechanism replaces such keys.
	TooExpensive() bool
}

// Mechanisms returns the SASL mechanisms to offer, strongest first. secure indicates that the connection is safe
// from eavesdropping. An insecure connection gets none, because each mechanism would reveal the password or allow
// session hijacking.
func (a *Authenticator) Mechanisms(secure bool) []string {
	switch {
	case !secure:
		return nil
	case a.settings.Load().Scram:
		return []string{"SCRAM-SHA-256", "PLAIN", "LOGIN"}
	}
	return []string{"PLAIN", "LOGIN"}
}

// Begin starts a SASL exchange with the given mechanism.
func (a *Authenticator) Begin(ctx context.Context, mechanism string, from netip.Addr) (Exchange, error) {
	return a.begin(ctx, mechanism, from, a.Authenticate)
}

// authFunc is Authenticator.Authenticate or its ATRN variant.
type authFunc func(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error)

func (a *Authenticator) begin(ctx context.Context, mechanism string, from netip.Addr, authenticate authFunc) (Exchange, error) {
	base := attempt{auth: a, ctx: ctx, from: from, authenticate: authenticate}
	switch strings.ToUpper(mechanism) {
	case "PLAIN":
		return &plainExchange{base}, nil
	case "LOGIN":
		return &loginExchange{attempt: base}, nil
	case "SCRAM-SHA-256":
		return newScram(base)
	}
	return nil, mail.Fail(mail.Invalid, "unsupported authentication mechanism")
}

// attempt holds the state that all SASL mechanisms share.
type attempt struct {
	auth         *Authenticator
	ctx          context.Context
	from         netip.Addr
	authenticate authFunc
	grant        credentials.Grant
}

func (a *attempt) Client() relay.Client { return a.grant.Client }

func (a *attempt) Grant() credentials.Grant { return a.grant }

func (a *attempt) TooExpensive() bool { return false }

func (a *attempt) check(name, password string) (err error) {
	a.grant, err = a.authenticate(a.ctx, name, password, a.from)
	return err
}

// checkAuthzID rejects an authorization identity that differs from the authenticated client (RFC 4616 section 2).
func (a *attempt) checkAuthzID(name string) error {
	if name == "" {
		return nil
	}
	other, ok, err := a.auth.resolveUsername(strings.ToLower(strings.TrimSpace(name)))
	if err != nil {
		return unavailable(err)
	}
	if !ok || other != a.Client() {
		return mail.Failf(mail.Denied, "%s may not authorize as another user", a.Client())
	}
	return nil
}

// plainExchange implements the PLAIN mechanism (RFC 4616).
type plainExchange struct{ attempt }

func (p *plainExchange) Next(response []byte) (challenge []byte, done bool, err error) {
	if response == nil {
		return nil, false, nil // no initial response, so send an empty challenge
	}
	parts := bytes.Split(response, []byte{0})
	if len(parts) != 3 {
		return nil, false, mail.Fail(mail.Invalid, "malformed PLAIN response: expected two identities and a password, separated by NUL bytes")
	}
	if err := p.check(string(parts[1]), string(parts[2])); err != nil {
		return nil, false, err
	}
	return nil, true, p.checkAuthzID(string(parts[0]))
}

// loginExchange implements the nonstandard LOGIN mechanism, which is all that some older mail clients support. They
// require these exact prompts.
type loginExchange struct {
	attempt
	name     string
	hasName  bool
	prompted bool
}

func (l *loginExchange) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case response == nil && !l.prompted:
		l.prompted = true
		return []byte("Username:"), false, nil
	case !l.hasName:
		l.name, l.hasName = string(response), true
		return []byte("Password:"), false, nil
	}
	if err := l.check(l.name, string(response)); err != nil {
		return nil, false, err
	}
	return nil, true, nil
}
