package auth

import (
	"context"
	"net/netip"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// watchInterval is the longest time that a connection stays open after its credential was revoked.
const watchInterval = 5 * time.Second

// Check is like Authenticate, for callers that keep no session open and so need no Grant.
func (a *Authenticator) Check(ctx context.Context, name, password string, from netip.Addr) (relay.Client, error) {
	g, err := a.Authenticate(ctx, name, password, from)
	return g.Client, err
}

// newGrant describes a login with the secret that lookup read. password is empty if the mechanism does not reveal
// it.
func (a *Authenticator) newGrant(id *identity, password string) credentials.Grant {
	g := credentials.Grant{Client: id.Client, SetAt: id.setAt}
	if id.account != nil {
		g.AccountCreated = id.account.Created
	}
	if id.lacksLocalHash() && a.settings.Load().Radius.recheckEnabled() {
		g.RadiusPassword = credentials.Cleartext(password)
	}
	return g
}

// errRevoked rejects a correct secret whose issuer no longer manages the account. It is not mail.Denied, because some
// mail servers bounce their queue after a permanent authentication failure.
func errRevoked(c relay.Client) error {
	return mail.Failf(mail.Conflict, "the secret of %s was revoked because the partner who set it no longer manages the account; set a new one", c)
}

func errPasswordChanged() error {
	return mail.Fail(mail.Denied, "the password has changed; log in again")
}

// Validate returns nil while the credential of a login is still valid. mail.Denied means that it was revoked and the
// session must end; the text is for the client. After any other error the caller defers the operation and keeps the session.
//
// It reads only local state, except when a RADIUS password is due for a recheck.
func (a *Authenticator) Validate(ctx context.Context, g credentials.Grant) error {
	switch err := a.deps.Directory.CheckOpen(g.Client.Login); {
	case mail.KindOf(err) == mail.Conflict:
		return directory.MovingError{Moved: true}.Wrap(mail.Denied)
	case err != nil:
		return hideLogin(err)
	}
	account, err := a.deps.Directory.Account(g.Client.Login)
	switch {
	case err != nil:
		return unavailable(err)
	case account == nil || account.Created != g.AccountCreated:
		return mail.Fail(mail.Denied, "the account has been removed")
	case account.Inactive != "":
		return mail.Fail(mail.Denied, "the account is disabled").WithCode(mail.CodeAccountDisabled)
	}
	setAt, err := a.secretSetAt(g)
	switch {
	case err != nil:
		return unavailable(err)
	case setAt != g.SetAt:
		return errPasswordChanged()
	case g.RadiusPassword != "":
		return a.Recheck(ctx, g.Client.Login, g.RadiusPassword, time.Time{})
	}
	return nil
}

// secretSetAt returns when the current secret of a grant's client was set, or 0 if it has no valid one.
// Rehashing a password does not change that time.
func (a *Authenticator) secretSetAt(g credentials.Grant) (mail.Time, error) {
	if g.ATRN {
		t, err := a.deps.Secrets.ATRNSecret(g.Client.Login)
		if t == nil || t.AccountCreated != g.AccountCreated {
			return 0, err
		}
		return t.SetAt, nil
	}
	s, err := a.deps.Secrets.Secret(g.Client)
	if s == nil || s.AccountCreated != g.AccountCreated || s.Revoked != 0 {
		return 0, err
	}
	return s.SetAt, nil
}

// Watch validates a grant in the background, so that revocation also ends idle connections and long transfers. It
// calls onRevoked at most once, with the error from Validate. stop ends the watch and waits for it; it may be
// called repeatedly.
func (a *Authenticator) Watch(ctx context.Context, g credentials.Grant, onRevoked func(error)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for host.Sleep(ctx, watchInterval) == nil {
			if err := a.Validate(ctx, g); mail.KindOf(err) == mail.Denied {
				onRevoked(err)
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}
