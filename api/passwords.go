package api

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// SignIn is what the API needs of the desk where customers sign in.
type SignIn interface {
	// Secret makes up a password.
	Secret() string
	// Keep makes the form in which one is kept.
	Keep(ctx context.Context, password string, scram, drawn bool) (pwhash.Hash, error)
}

func (s *Server) registerPasswords(a huma.API) {
	const tag = "passwords"
	register(a, forAccount(ofLogin, call("GET", "/accounts/{login}/passwords", tag, "list-passwords", "List the credentials of an account and its sending accounts, without secrets, as JSON lines of PasswordInfo", ScopeRead)), s.listPasswords)
	register(a, notForPartners(forAccount(ofLogin, call("PUT", "/accounts/{login}/password", tag, "set-password", "Set or generate an account's password", ScopeAdmin))), s.setPassword)
	register(a, recentOnly(notForPartners(forAccount(ofLogin, call("DELETE", "/accounts/{login}/password", tag, "remove-password", "Remove an account's password, so that it can no longer be used to log in", ScopeAdmin)))), s.removePassword)
	register(a, recentOnly(forAccount(ofLogin, call("PUT", "/accounts/{login}/relay-servers/{server}/password", tag, "set-server-password", "Generate a new password for a sending account", ScopeAdmin))), s.setServerPassword)
	imp := call("POST", "/import/passwords", tag, "import-passwords", "Import a password file from another system; returns JSON lines of Progress", ScopeAdmin)
	imp.RequestBody = &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"text/plain": {}, "text/csv": {}}}
	register(a, recentOnly(imp), s.importPasswords)
}

type newPassword struct{ Body wire.NewPassword }

func (s *Server) listPasswords(_ context.Context, in *LoginPath) (*huma.StreamResponse, error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	return s.stream(func(emit func(any) error) error {
		rows := s.deps.Node.Secrets()
		var err error
		for k := range rows.Of(login, &err) {
			if k.Of != acct.Created {
				continue
			}
			if err := emit(wire.PasswordInfo{Name: k.Client.String(), For: "mail", Form: k.Hash.Form(), Set: k.Set.Std(), By: k.By, Revoked: k.Revoked.Std()}); err != nil {
				return err
			}
		}
		t, terr := rows.Turning(login)
		if t != nil && t.Of == acct.Created {
			terr = emit(wire.PasswordInfo{Name: string(login), For: "atrn", Set: t.Set.Std(), By: t.By})
		}
		return errors.Join(err, terr)
	}), nil
}

func (s *Server) setPassword(ctx context.Context, in *struct {
	LoginPath
	Body wire.SetPassword
}) (*newPassword, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	if err := s.knowsOld(ctx, login, &in.Body); err != nil {
		return nil, err
	}
	return s.putSecret(ctx, relay.Client{Login: login}, &in.Body)
}

// knowsOld checks the old password of a logged-in customer, so that an unattended browser cannot be used
// to lock them out. A customer who has forgotten it uses a login link. Requests that carry no old
// password, for ATRN or from an operator, need a recent login instead.
func (s *Server) knowsOld(ctx context.Context, login mail.Login, want *wire.SetPassword) error {
	c := callerOf(ctx)
	if c.session == nil || c.session.Who.Account() == "" || want.ATRN || c.session.Letter && !c.old {
		return c.needRecent()
	}
	who, err := s.deps.Gate.Check(ctx, string(login), want.Old, fromOf(ctx))
	if err == nil && who != (relay.Client{Login: login}) {
		err = mail.Fail(mail.Denied, "the password belongs to a different account")
	}
	return oldPassword(err)
}

func (s *Server) setServerPassword(ctx context.Context, in *struct {
	ServerPath
	Body wire.SetPassword
}) (*newPassword, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	server, err := relay.CheckServer(in.Server)
	if err != nil {
		return nil, invalid(err)
	}
	if in.Body.Password != "" || in.Body.Hash != "" || in.Body.ATRN {
		return nil, mail.Fail(mail.Invalid, "the password of a sending account is always generated and cannot be supplied")
	}
	return s.putSecret(ctx, relay.Client{Login: login, Server: server}, &in.Body)
}

func (s *Server) putSecret(ctx context.Context, who relay.Client, want *wire.SetPassword) (*newPassword, error) {
	out := wire.NewPassword{Account: who.Login, Name: who.String()}
	it := credentials.Item{Login: who.Login, Server: who.Server}
	var err error
	switch {
	case want.ATRN:
		if want.Password != "" || want.Hash != "" {
			return nil, mail.Fail(mail.Invalid, "the ATRN secret is always generated, because it is stored in cleartext")
		}
		out.Secret = s.deps.SignIn.Secret()
		it.Turn = credentials.Clear(out.Secret)
	case want.Hash != "":
		it.Hash, err = s.brought(ctx, want.Hash)
	case want.Password != "":
		if err = checkPassword(who.Login, want.Password); err == nil {
			it.Hash, err = s.deps.SignIn.Keep(ctx, want.Password, want.Scram, false)
		}
	default:
		out.Secret = s.deps.SignIn.Secret()
		it.Hash, err = s.deps.SignIn.Keep(ctx, out.Secret, want.Scram, true)
	}
	if err != nil {
		return nil, err
	}
	done, err := s.deps.Node.PutSecrets(ctx, credentials.Put{Items: []credentials.Item{it}, By: callerOf(ctx).Name})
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
	case len(password) > pwhash.MaxPassword:
		return mail.Fail(mail.Invalid, fmt.Sprintf("the password is longer than %d bytes", pwhash.MaxPassword))
	}
	return nil
}

// brought is the form in which a password of another system is kept at first. What stood there in
// clear does not here.
//
// Only operators may supply a hash: it sets the cost of each login, and evades the password rules.
func (s *Server) brought(ctx context.Context, text string) (pwhash.Hash, error) {
	if c := callerOf(ctx); c.Account != "" || c.Partner != "" {
		return "", mail.Fail(mail.Denied, "hash: only an operator may supply a password hash; send the password itself")
	}
	h, password, err := pwhash.Brought(text)
	if err != nil {
		return "", invalid(err)
	}
	if password != "" {
		return s.deps.SignIn.Keep(ctx, password, false, false)
	}
	return h, nil
}

func (s *Server) removePassword(ctx context.Context, in *struct {
	LoginPath
	ATRN bool `query:"atrn" doc:"remove the ATRN secret instead"`
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.Node.RemoveSecret(ctx, credentials.Remove{Login: login, Turn: in.ATRN, By: callerOf(ctx).Name})
}
