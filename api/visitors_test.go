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
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What a town knows of people who log in.

var _ identity.UserStore = (*town)(nil)

func (w *town) Users() users.Reader { return users.Reader{R: w.store} }

func (w *town) PutPerson(_ context.Context, c users.Put) error {
	return w.apply(func(m *spool.Txn) error { _, _, err := c.Apply(m.Tx, m.Now); return err })
}

func (w *town) RemovePerson(_ context.Context, c users.Remove) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx) })
}

func (w *town) StartSession(_ context.Context, c users.StartSession) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) Leave(_ context.Context, c users.EndSessions) (n int, err error) {
	return n, w.apply(func(m *spool.Txn) error { n, err = c.Apply(m.Tx); return err })
}

func (w *town) Look(_ context.Context, c users.ViewAccount) error {
	return w.apply(func(m *spool.Txn) error {
		news, err := c.Apply(m.Tx, m.Now)
		if err != nil || !news {
			return err
		}
		return directory.AuditRecord{By: c.By, Action: "account view", Object: string(users.AccountPrincipal(c.Login))}.Apply(m.Tx, m.Now)
	})
}

func (w *town) Open(_ context.Context, c users.ViewMessage) error {
	return w.apply(func(m *spool.Txn) error {
		return directory.AuditRecord{By: c.By, Action: "message open", Object: c.Message}.Apply(m.Tx, m.Now)
	})
}

func (w *town) TryFactor(_ context.Context, c users.CountTOTPAttempt) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) PutFactor(_ context.Context, c users.PutTOTP) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) PutPasskey(_ context.Context, c users.PutPasskey) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) RemovePasskey(_ context.Context, c users.RemovePasskey) error {
	return w.apply(func(m *spool.Txn) error { _, err := c.Apply(m.Tx); return err })
}

func (w *town) Bring(_ context.Context, c users.AssignPartner) error {
	return w.apply(func(m *spool.Txn) error {
		a, err := directory.Reader{R: m.Tx}.Account(c.Login)
		if a, err = endpoint.RequireFound(a, err, "account", c.Login); err == nil {
			_, err = c.Apply(m.Tx, m.Now, a.Created)
		}
		return err
	})
}

func (w *town) Ready() error           { return w.older }
func (w *town) CheckLoginLinks() error { return w.noLetters }

// Invite keeps the link that a letter would have.
func (w *town) Invite(ctx context.Context, e users.StartSession, _ mail.Login, to mail.Address, _, link string) error {
	w.links = append(w.links, string(to)+" "+link)
	return w.StartSession(ctx, e)
}

// gate knows the passwords of a town: everybody's is his name, twice. Codes are the second since 1970.
type gate struct{ w *town }

var _ identity.Authenticator = gate{}

func (g gate) Check(_ context.Context, name, password string, _ netip.Addr) (relay.Client, error) {
	if password != name+name {
		return relay.Client{}, mail.Fail(mail.Denied, "the password is another one")
	}
	return relay.Client{Login: mail.Login(name)}, nil
}

func (g gate) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	who, err := g.Check(ctx, name, password, from)
	if err != nil {
		return credentials.Grant{}, err
	}
	a, err := g.w.Directory().Account(who.Login)
	if a, err = endpoint.RequireFound(a, err, "account", who.Login); err != nil {
		return credentials.Grant{}, err
	}
	grant := credentials.Grant{Client: who, AccountCreated: a.Created}
	if grant.SetAt, err = identity.PasswordSetAt(g.w.server.deps.Node.Secrets(), who.Login, a.Created); grant.SetAt == 0 {
		grant.RadiusPassword = credentials.Cleartext(password)
	}
	return grant, err
}

func (gate) Recheck(context.Context, mail.Login, credentials.Cleartext, time.Time) error { return nil }

func (g gate) CheckUser(_ context.Context, name string, hash pwhash.Hash, password string, _ netip.Addr) error {
	if yes, err := hash.Is(password); !yes || err != nil {
		return mail.Fail(mail.Denied, fmt.Sprint("the password of "+name+" is another one: ", err))
	}
	return nil
}

func (g gate) CheckCode(_ context.Context, _ mail.Login, from netip.Addr, check func() error) error {
	if !from.IsValid() {
		g.w.t.Error("a code is checked without the client's address")
	}
	return check()
}

func (gate) LimitMailRequest(netip.Addr) error { return nil }
func (gate) IsDisabled(error) bool             { return false }

func (gate) RemainingAttempts(string, netip.Addr) (int, time.Duration) { return 2, time.Minute }
func (gate) NewTOTPSecret() credentials.Cleartext                      { return "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP" }
func (gate) NewRecoveryCodes() []string                                { return []string{"spare one", "spare two"} }

func (gate) TOTPStep(_ credentials.Cleartext, code string, now time.Time) uint64 {
	if code != "right" {
		return 0
	}
	return uint64(now.UnixMicro())
}

// drawn makes each secret another one.
var drawn atomic.Int64

func drawnSecret() string { return fmt.Sprintf("abcdefghijkmnpqrst%08d", drawn.Add(1)) }
