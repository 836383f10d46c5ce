package identity

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// SignIn is what the API needs of the desk where customers sign in.
type SignIn interface {
	// GenerateSecret makes up a password.
	GenerateSecret() string
	// HashPassword makes the form in which one is kept.
	HashPassword(ctx context.Context, password string, scram, drawn bool) (pwhash.Hash, error)
}

// PasswordHandler sets, removes and imports the passwords of accounts and their servers.
type PasswordHandler struct {
	Node   Node
	SignIn SignIn
	Gate   Gate

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *PasswordHandler) Register(a huma.API) {
	const tag = "passwords"
	endpoint.Register(a, endpoint.ForAccount(endpoint.OfLogin, endpoint.Operation("GET", "/accounts/{login}/passwords", tag, "list-passwords", "List the credentials of an account and its sending accounts, without secrets, as JSON lines of PasswordInfo", endpoint.ScopeRead)), h.listPasswords)
	endpoint.Register(a, endpoint.NotForPartners(endpoint.ForAccount(endpoint.OfLogin, endpoint.Operation("PUT", "/accounts/{login}/password", tag, "set-password", "Set or generate an account's password", endpoint.ScopeAdmin))), h.setPassword)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.NotForPartners(endpoint.ForAccount(endpoint.OfLogin, endpoint.Operation("DELETE", "/accounts/{login}/password", tag, "remove-password", "Remove an account's password, so that it can no longer be used to log in", endpoint.ScopeAdmin)))), h.removePassword)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.ForAccount(endpoint.OfLogin, endpoint.Operation("PUT", "/accounts/{login}/relay-servers/{server}/password", tag, "set-server-password", "Generate a new password for a sending account", endpoint.ScopeAdmin))), h.setServerPassword)
	imp := endpoint.Operation("POST", "/import/passwords", tag, "import-passwords", "Import a password file from another system; returns JSON lines of Progress", endpoint.ScopeAdmin)
	imp.RequestBody = &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"text/plain": {}, "text/csv": {}}}
	endpoint.Register(a, endpoint.RecentOnly(imp), h.importPasswords)
}

type newPassword struct{ Body wire.NewPassword }

func (h *PasswordHandler) listPasswords(_ context.Context, in *endpoint.LoginPath) (*huma.StreamResponse, error) {
	acct, err := endpoint.AccountOf(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	return h.Streams.Stream(func(emit func(any) error) error {
		rows := h.Node.Secrets()
		var err error
		for k := range rows.List(login, &err) {
			if k.AccountCreated != acct.Created {
				continue
			}
			if err := emit(wire.PasswordInfo{Name: k.Client.String(), For: "mail", Form: k.Hash.Scheme(), Set: k.SetAt.Std(), By: k.By, Revoked: k.Revoked.Std()}); err != nil {
				return err
			}
		}
		t, terr := rows.ATRNSecret(login)
		if t != nil && t.AccountCreated == acct.Created {
			terr = emit(wire.PasswordInfo{Name: string(login), For: "atrn", Set: t.SetAt.Std(), By: t.By})
		}
		return errors.Join(err, terr)
	}), nil
}

func (h *PasswordHandler) setPassword(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.SetPassword
}) (*newPassword, error) {
	login, err := endpoint.LoginOf(in.Login)
	if err != nil {
		return nil, err
	}
	if err := h.knowsOld(ctx, login, &in.Body); err != nil {
		return nil, err
	}
	return h.putSecret(ctx, relay.Client{Login: login}, &in.Body)
}

// knowsOld checks the old password of a logged-in customer, so that an unattended browser cannot be used
// to lock them out. A customer who has forgotten it uses a login link. Requests that carry no old
// password, for ATRN or from an operator, need a recent login instead.
func (h *PasswordHandler) knowsOld(ctx context.Context, login mail.Login, want *wire.SetPassword) error {
	c := endpoint.CallerOf(ctx)
	if c.Session == nil || c.Session.Principal.Account() == "" || want.ATRN || c.Session.ViaEmailLink && !c.Old {
		return c.NeedRecent()
	}
	who, err := h.Gate.Check(ctx, string(login), want.Old, endpoint.FromOf(ctx))
	if err == nil && who != (relay.Client{Login: login}) {
		err = mail.Fail(mail.Denied, "the password belongs to a different account")
	}
	return oldPassword(err)
}

func (h *PasswordHandler) setServerPassword(ctx context.Context, in *struct {
	endpoint.ServerPath
	Body wire.SetPassword
}) (*newPassword, error) {
	login, err := endpoint.LoginOf(in.Login)
	if err != nil {
		return nil, err
	}
	server, err := relay.ParseServerName(in.Server)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	if in.Body.Password != "" || in.Body.Hash != "" || in.Body.ATRN {
		return nil, mail.Fail(mail.Invalid, "the password of a sending account is always generated and cannot be supplied")
	}
	return h.putSecret(ctx, relay.Client{Login: login, Server: server}, &in.Body)
}

func (h *PasswordHandler) putSecret(ctx context.Context, who relay.Client, want *wire.SetPassword) (*newPassword, error) {
	out := wire.NewPassword{Account: who.Login, Name: who.String()}
	it := credentials.Item{Login: who.Login, Server: who.Server}
	var err error
	switch {
	case want.ATRN:
		if want.Password != "" || want.Hash != "" {
			return nil, mail.Fail(mail.Invalid, "the ATRN secret is always generated, because it is stored in cleartext")
		}
		out.Secret = h.SignIn.GenerateSecret()
		it.ATRNSecret = credentials.Cleartext(out.Secret)
	case want.Hash != "":
		it.Hash, err = h.brought(ctx, want.Hash)
	case want.Password != "":
		if err = checkPassword(who.Login, want.Password); err == nil {
			it.Hash, err = h.SignIn.HashPassword(ctx, want.Password, want.Scram, false)
		}
	default:
		out.Secret = h.SignIn.GenerateSecret()
		it.Hash, err = h.SignIn.HashPassword(ctx, out.Secret, want.Scram, true)
	}
	if err != nil {
		return nil, err
	}
	done, err := command.Propose(ctx, h.Node, credentials.Put{Items: []credentials.Item{it}, By: endpoint.CallerOf(ctx).Name})
	if err == nil {
		err = done[0].Err()
	}
	return &newPassword{out}, err
}

func checkPassword(login mail.Login, password string) error {
	switch {
	case utf8.RuneCountInString(password) < wire.LeastPassword:
		return mail.Fail(mail.Invalid, fmt.Sprintf("the password is shorter than %d characters", wire.LeastPassword))
	case password == string(login):
		return mail.Fail(mail.Invalid, "the password must not be the same as the login")
	case len(password) > pwhash.MaxPasswordBytes:
		return mail.Fail(mail.Invalid, fmt.Sprintf("the password is longer than %d bytes", pwhash.MaxPasswordBytes))
	}
	return nil
}

// brought is the form in which a password of another system is kept at first. What stood there in
// clear does not here.
//
// Only operators may supply a hash: it sets the cost of each login, and evades the password rules.
func (h *PasswordHandler) brought(ctx context.Context, text string) (pwhash.Hash, error) {
	if c := endpoint.CallerOf(ctx); c.Account != "" || c.Partner != "" {
		return "", mail.Fail(mail.Denied, "hash: only an operator may supply a password hash; send the password itself")
	}
	hash, password, err := pwhash.Import(text)
	if err != nil {
		return "", endpoint.Invalid(err)
	}
	if password != "" {
		return h.SignIn.HashPassword(ctx, password, false, false)
	}
	return hash, nil
}

func (h *PasswordHandler) removePassword(ctx context.Context, in *struct {
	endpoint.LoginPath
	ATRN bool `query:"atrn" doc:"remove the ATRN secret instead"`
}) (*struct{}, error) {
	login, err := endpoint.LoginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Node, credentials.Remove{Login: login, ATRN: in.ATRN, By: endpoint.CallerOf(ctx).Name})
}
