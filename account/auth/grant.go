package auth

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// watchInterval is the longest time that a connection stays open after its credential was revoked.
const watchInterval = 5 * time.Second

// Check is Authenticate for callers that keep nothing open.
func (d *Desk) Check(ctx context.Context, name, password string, from netip.Addr) (relay.Client, error) {
	g, err := d.Authenticate(ctx, name, password, from)
	return g.Client, err
}

// grant describes a login with the secret that find read. password is empty if the mechanism does not reveal it.
func (d *Desk) grant(who *client, password string) credentials.Grant {
	g := credentials.Grant{Client: who.Client, Set: who.set}
	if who.account != nil {
		g.Created = who.account.Created
	}
	if who.elsewhere() && d.set.Load().Radius.rechecks() {
		g.Radius = credentials.Clear(password)
	}
	return g
}

// errRevoked rejects a correct secret whose issuer no longer manages the account. It is not mail.Denied, because some
// mail servers bounce their queue after a permanent authentication failure.
func errRevoked(c relay.Client) error {
	return mail.Fail(mail.Conflict, fmt.Sprintf("the secret of %s was revoked because the partner who set it no longer manages the account; set a new one", c))
}

func errPasswordChanged() error {
	return mail.Fail(mail.Denied, "the password has changed; log in again")
}

// Validate returns nil while the credential of a login is still valid. mail.Denied means that it was revoked and the
// session must end; the text is for the client. After any other error the caller defers the operation and keeps the session.
//
// It reads only local state, except when a RADIUS password is due for a recheck.
func (d *Desk) Validate(ctx context.Context, g credentials.Grant) error {
	a, err := d.deps.Directory.Account(g.Client.Login)
	switch {
	case err != nil:
		return unavailable(err)
	case a == nil || a.Created != g.Created:
		return mail.Fail(mail.Denied, "the account has been removed")
	case a.Inactive != "":
		return mail.Fail(mail.Denied, "the account is disabled")
	}
	set, err := d.secretSet(g)
	switch {
	case err != nil:
		return unavailable(err)
	case set != g.Set:
		return errPasswordChanged()
	case g.Radius != "":
		return d.Recheck(ctx, g.Client.Login, g.Radius, time.Time{})
	}
	return nil
}

// secretSet returns when the current secret of a grant's client was set, or 0 if it has no valid one.
// Rehashing a password does not change that time.
func (d *Desk) secretSet(g credentials.Grant) (mail.Time, error) {
	if g.ATRN {
		t, err := d.deps.Secrets.Turning(g.Client.Login)
		if t == nil || t.Of != g.Created {
			return 0, err
		}
		return t.Set, nil
	}
	s, err := d.deps.Secrets.Secret(g.Client)
	if s == nil || s.Of != g.Created || s.Revoked != 0 {
		return 0, err
	}
	return s.Set, nil
}

// Watch validates a grant in the background, so that idle connections and long transfers end too. It calls revoked
// at most once, with the error of Validate. stop ends the watch and waits for it; it may be called repeatedly.
func (d *Desk) Watch(ctx context.Context, g credentials.Grant, revoked func(error)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for host.Sleep(ctx, watchInterval) == nil {
			if err := d.Validate(ctx, g); mail.KindOf(err) == mail.Denied {
				revoked(err)
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}
