package identity

import (
	"context"
	"errors"
	"slices"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// PasswordHasher generates and hashes passwords. It is the part of auth.Authenticator that the API needs to set
// them.
type PasswordHasher interface {
	// GenerateSecret returns a random password.
	GenerateSecret() string
	// HashPassword returns the stored form of a password.
	HashPassword(ctx context.Context, password string, scram, generated bool) (pwhash.Hash, error)
}

// PasswordHandler sets, removes and imports the passwords of accounts and their servers.
type PasswordHandler struct {
	Node   Node
	Hasher PasswordHasher
	Auth   Authenticator

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *PasswordHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "passwords")
	byLogin := g.ForAccount(endpoint.ByLogin)
	byLogin.WithReadScope().Handle("GET", "/accounts/{login}/passwords", "list-passwords",
		"List the credentials of an account and its sending accounts, without secrets, as JSON lines of PasswordInfo", h.listPasswords)
	byLogin.ForMailboxUser().NotForPartners().Handle("PUT", "/accounts/{login}/password", "set-password",
		"Set or generate an account's password", h.setPassword)
	byLogin.NotForPartners().RequireRecentLogin().Handle("DELETE", "/accounts/{login}/password", "remove-password",
		"Remove an account's password, so that it can no longer be used to log in", h.removePassword)
	byLogin.RequireRecentLogin().Handle("PUT", "/accounts/{login}/relay-servers/{server}/password", "set-server-password",
		"Generate a new password for a sending account", h.setServerPassword)
	g.WithFile("text/plain", "text/csv").RequireRecentLogin().Handle("POST", "/import/passwords", "import-passwords",
		"Import a password file from another system; returns JSON lines of Progress", h.importPasswords)
}

type passwordResponse struct{ Body wire.NewPassword }

func (h *PasswordHandler) listPasswords(_ context.Context, in *endpoint.LoginPath) (*huma.StreamResponse, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	return h.Streams.Stream(func(emit func(any) error) error {
		reader := h.Node.Credentials()
		var err error
		for secret := range reader.List(login, &err) {
			if secret.AccountCreated != acct.Created {
				continue
			}
			if err := emit(wire.PasswordInfo{Name: secret.Client.String(), For: "mail", Form: secret.Hash.Scheme(), Set: secret.SetAt.Std(), By: secret.By, Revoked: secret.Revoked.Std()}); err != nil {
				return err
			}
		}
		atrn, atrnErr := reader.ATRNSecret(login)
		if atrn != nil && atrn.AccountCreated == acct.Created {
			atrnErr = emit(wire.PasswordInfo{Name: string(login), For: "atrn", Set: atrn.SetAt.Std(), By: atrn.By})
		}
		return errors.Join(err, atrnErr)
	}), nil
}

func (h *PasswordHandler) setPassword(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.SetPassword
}) (*passwordResponse, error) {
	if a, _ := h.Node.Directory().Account(in.Login); a != nil && a.IsMailbox() { // the command reports a damaged account
		if in.Body.ATRN {
			return nil, mail.Failf(mail.Invalid, "mailbox %s has no queue to fetch with ATRN", a.PrimaryAddress())
		}
		if err := endpoint.CheckNotRemoved(a); err != nil {
			return nil, err
		}
	}
	if err := h.verifyOldPassword(ctx, in.Login, &in.Body); err != nil {
		return nil, err
	}
	return h.putSecret(ctx, relay.Client{Login: in.Login}, &in.Body)
}

// verifyOldPassword checks the old password of a logged-in customer, so that an unattended browser cannot be used
// to lock them out. A customer who has forgotten it uses a login link. Requests that carry no old
// password, for ATRN or from an operator, need a recent login instead.
func (h *PasswordHandler) verifyOldPassword(ctx context.Context, login mail.Login, req *wire.SetPassword) error {
	c := endpoint.CallerOf(ctx)
	if c.Session == nil || c.Session.Principal.Account() == "" || req.ATRN || c.Session.ViaEmailLink && !c.StaleLogin {
		return c.CheckRecentLogin()
	}
	client, err := h.Auth.Check(ctx, string(login), req.Old, endpoint.ClientAddr(ctx))
	if err == nil && client != (relay.Client{Login: login}) {
		err = mail.Fail(mail.Denied, "the password belongs to a different account")
	}
	return oldPasswordError(err)
}

func (h *PasswordHandler) setServerPassword(ctx context.Context, in *struct {
	endpoint.ServerPath
	Body wire.SetPassword
}) (*passwordResponse, error) {
	server, err := relay.ParseServerName(in.Server)
	if err != nil {
		return nil, endpoint.Invalid(mail.InField("server", err))
	}
	if in.Body.Password != "" || in.Body.Hash != "" || in.Body.ATRN {
		return nil, mail.InField("password", mail.Fail(mail.Invalid, "the password of a sending account is always generated and cannot be supplied"))
	}
	return h.putSecret(ctx, relay.Client{Login: in.Login, Server: server}, &in.Body)
}

func (h *PasswordHandler) putSecret(ctx context.Context, client relay.Client, req *wire.SetPassword) (*passwordResponse, error) {
	secret, err := h.NewSecret(ctx, client, req)
	if err != nil {
		return nil, err
	}
	out := wire.NewPassword{Account: client.Login, Name: client.String(), Secret: secret.Generated}
	if client.Server == "" && !req.ATRN {
		links := slices.Collect(inbox.Reader{R: h.Node.Directory().R}.Links(client.Login, h.Node.Now(), new(error)))
		if len(links) > 0 {
			out.Warn(wire.Coded("password-ends-links", "count", len(links)))
		}
	}
	err = h.StoreSecret(ctx, secret)
	out.Warn(endpoint.PasswordWarnings(endpoint.CallerOf(ctx), h.Node, client.Login)...)
	return &passwordResponse{out}, err
}

// Secret is a password that has been checked and hashed.
type Secret struct {
	Item      credentials.Item
	Generated string // the password itself, if the server chose it
}

// NewSecret checks and hashes the password in a request, or generates one. It stores nothing.
func (h *PasswordHandler) NewSecret(ctx context.Context, client relay.Client, req *wire.SetPassword) (s Secret, err error) {
	s.Item = credentials.Item{Login: client.Login, Server: client.Server}
	switch {
	case req.ATRN:
		if req.Password != "" || req.Hash != "" {
			return s, mail.Fail(mail.Invalid, "the ATRN secret is always generated, because it is stored in cleartext")
		}
		s.Generated = h.Hasher.GenerateSecret()
		s.Item.ATRNSecret = credentials.Cleartext(s.Generated)
	case req.Hash != "":
		s.Item.Hash, err = h.ImportHash(ctx, req.Hash, false)
	case req.Password != "":
		if err := validatePassword(client.Login, req.Password); err != nil {
			return s, mail.InField("password", err)
		}
		s.Item.Hash, err = h.Hasher.HashPassword(ctx, req.Password, req.Scram, false)
	default:
		s.Generated = h.Hasher.GenerateSecret()
		s.Item.Hash, err = h.Hasher.HashPassword(ctx, s.Generated, req.Scram, true)
	}
	return s, err
}

// StoreSecret makes a result of NewSecret the current password.
func (h *PasswordHandler) StoreSecret(ctx context.Context, s Secret) error {
	results, err := command.Propose(ctx, h.Node, credentials.Put{Items: []credentials.Item{s.Item}, By: endpoint.CallerOf(ctx).Name})
	if err != nil {
		return err
	}
	return results[0].Err()
}

func validatePassword(login mail.Login, password string) error {
	switch {
	case utf8.RuneCountInString(password) < wire.MinPasswordLength:
		return mail.Failf(mail.Invalid, "the password is shorter than %d characters", wire.MinPasswordLength)
	case password == string(login):
		return mail.Fail(mail.Invalid, "the password must not be the same as the login")
	case len(password) > pwhash.MaxPasswordBytes:
		return mail.Failf(mail.Invalid, "the password is longer than %d bytes", pwhash.MaxPasswordBytes)
	}
	return nil
}

// ImportHash converts a password hash from another system to the form in which it is initially stored. A cleartext
// password is hashed, except in a dry run, which gets a placeholder because hashing is slow.
//
// Only operators may supply a hash, because it determines the cost of each login and bypasses the password rules.
func (h *PasswordHandler) ImportHash(ctx context.Context, text string, dryRun bool) (pwhash.Hash, error) {
	if c := endpoint.CallerOf(ctx); c.Account != "" || c.Partner != "" {
		return "", mail.Fail(mail.Denied, "hash: only an operator may supply a password hash; send the password itself")
	}
	hash, password, err := pwhash.Import(text)
	if err != nil {
		return "", endpoint.Invalid(err)
	}
	if password != "" && dryRun {
		return "*", nil
	}
	if password != "" {
		return h.Hasher.HashPassword(ctx, password, false, false)
	}
	return hash, nil
}

func (h *PasswordHandler) removePassword(ctx context.Context, in *struct {
	endpoint.LoginPath
	ATRN bool `query:"atrn" doc:"remove the ATRN secret instead"`
}) (*struct{}, error) {
	return nil, command.Do(ctx, h.Node, credentials.Remove{Login: in.Login, ATRN: in.ATRN, By: endpoint.CallerOf(ctx).Name})
}
