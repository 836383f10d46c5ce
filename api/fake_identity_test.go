package api

import (
	"context"
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file implements the fixture's user store and authenticator.

var _ identity.UserStore = (*fixture)(nil)

func (fx *fixture) Users() users.Reader { return users.Reader{R: fx.store} }

func (fx *fixture) InboxLinks() inbox.Reader { return inbox.Reader{R: fx.store} }

func (fx *fixture) CreateInboxLinks(_ context.Context, c inbox.Create, _ bool) ([]mail.Address, error) {
	return nil, fx.apply(func(txn *spool.Txn) error {
		_, err := c.Apply(txn.Tx, txn.Now)
		return err
	})
}

func (fx *fixture) PutUser(_ context.Context, c users.Put) error {
	return fx.apply(func(txn *spool.Txn) error { _, _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveUser(_ context.Context, c users.Remove) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx) })
}

func (fx *fixture) StartSession(_ context.Context, c users.StartSession) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) EndSessions(_ context.Context, c users.EndSessions) (n int, err error) {
	return n, fx.apply(func(txn *spool.Txn) error { n, err = c.Apply(txn.Tx); return err })
}

func (fx *fixture) ViewAccount(_ context.Context, c users.ViewAccount) error {
	return fx.apply(func(txn *spool.Txn) error {
		first, err := c.Apply(txn.Tx, txn.Now)
		if err != nil || !first {
			return err
		}
		return directory.AuditRecord{By: c.By, Action: "account view", Object: string(users.AccountPrincipal(c.Login))}.Apply(txn.Tx, txn.Now)
	})
}

func (fx *fixture) ViewMessage(_ context.Context, c users.ViewMessage) error {
	return fx.apply(func(txn *spool.Txn) error {
		return directory.AuditRecord{By: c.By, Action: "message open", Object: c.Message}.Apply(txn.Tx, txn.Now)
	})
}

func (fx *fixture) CountTOTPAttempt(_ context.Context, c users.CountTOTPAttempt) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) PutTOTP(_ context.Context, c users.PutTOTP) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) PutPasskey(_ context.Context, c users.PutPasskey) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) RemovePasskey(_ context.Context, c users.RemovePasskey) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx); return err })
}

func (fx *fixture) AssignPartner(_ context.Context, c users.AssignPartner) error {
	return fx.apply(func(txn *spool.Txn) error {
		a, err := directory.Reader{R: txn.Tx}.Account(c.Login)
		if a, err = endpoint.RequireFound(a, err, "account", c.Login); err == nil {
			_, err = c.Apply(txn.Tx, txn.Now, a.Created)
		}
		return err
	})
}

func (fx *fixture) CheckLoginLinks() error { return fx.noticeErr }

// MailLoginLink records the link instead of mailing it.
func (fx *fixture) MailLoginLink(ctx context.Context, e users.StartSession, _ mail.Login, to mail.Address, _, link string) error {
	fx.links = append(fx.links, string(to)+" "+link)
	return fx.StartSession(ctx, e)
}

// fakeAuthenticator accepts an account's login repeated twice as its password, and "right" as any TOTP code.
type fakeAuthenticator struct{ fx *fixture }

var _ identity.Authenticator = fakeAuthenticator{}

func (auth fakeAuthenticator) Check(_ context.Context, name, password string, _ netip.Addr) (relay.Client, error) {
	if password != name+name {
		return relay.Client{}, mail.Fail(mail.Denied, "the password is another one")
	}
	return relay.Client{Login: mail.Login(name)}, nil
}

func (auth fakeAuthenticator) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	identified, err := auth.Check(ctx, name, password, from)
	if err != nil {
		return credentials.Grant{}, err
	}
	a, err := auth.fx.Directory().Account(identified.Login)
	if a, err = endpoint.RequireFound(a, err, "account", identified.Login); err != nil {
		return credentials.Grant{}, err
	}
	grant := credentials.Grant{Client: identified, AccountCreated: a.Created}
	if grant.SetAt, err = auth.fx.server.deps.Node.Credentials().PasswordSetAt(identified.Login, a.Created); grant.SetAt == 0 {
		grant.RadiusPassword = credentials.Cleartext(password)
	}
	return grant, err
}

func (fakeAuthenticator) Recheck(context.Context, mail.Login, credentials.Cleartext, time.Time) error {
	return nil
}

func (auth fakeAuthenticator) CheckUser(_ context.Context, name string, hash pwhash.Hash, password string, _ netip.Addr) error {
	if matches, err := hash.Verify(password); !matches || err != nil {
		return mail.Fail(mail.Denied, fmt.Sprint("the password of "+name+" is another one: ", err))
	}
	return nil
}

func (auth fakeAuthenticator) CheckCode(_ context.Context, _ mail.Login, from netip.Addr, check func() error) error {
	if !from.IsValid() {
		auth.fx.t.Error("a code is checked without the client's address")
	}
	return check()
}

func (fakeAuthenticator) LimitMailRequest(netip.Addr) error { return nil }
func (fakeAuthenticator) IsDisabled(error) bool             { return false }

func (fakeAuthenticator) RemainingAttempts(string, netip.Addr) (int, time.Duration) {
	return 2, time.Minute
}
func (fakeAuthenticator) NewTOTPSecret() credentials.Cleartext {
	return "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"
}
func (fakeAuthenticator) NewRecoveryCodes() []string { return []string{"spare one", "spare two"} }

func (fakeAuthenticator) TOTPStep(_ credentials.Cleartext, code string, now time.Time) uint64 {
	if code != "right" {
		return 0
	}
	return uint64(now.UnixMicro())
}

// secretCounter makes generated secrets unique.
var secretCounter atomic.Int64

func nextSecret() string { return fmt.Sprintf("abcdefghijkmnpqrst%08d", secretCounter.Add(1)) }
