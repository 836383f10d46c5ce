// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// LogIn calls POST /sessions to log in with a username and password or a login link, and get a temporary bearer token.
func (c *Client) LogIn(ctx context.Context, in wire.LogIn) (wire.LoggedIn, error) {
	return c.post[wire.LoggedIn](ctx, "/sessions", nil, in)
}

// SendLink calls POST /sessions/links to send a login link by email.
func (c *Client) SendLink(ctx context.Context, l wire.Link) error {
	return c.exec(ctx, http.MethodPost, "/sessions/links", nil, l)
}

// Me calls GET /me to get the caller's identity and permissions.
func (c *Client) Me(ctx context.Context) (wire.Me, error) {
	return c.get[wire.Me](ctx, "/me", nil)
}

// LogOut calls DELETE /me to log out of the current session.
func (c *Client) LogOut(ctx context.Context) error {
	return c.exec(ctx, http.MethodDelete, "/me", nil, nil)
}

// Sessions calls GET /sessions to list login sessions. who has the format used in [wire.SessionInfo]. If it is empty,
// all sessions are listed.
func (c *Client) Sessions(ctx context.Context, who string) iter.Seq2[wire.SessionInfo, error] {
	q := url.Values{}
	add(q, "who", who)
	return c.list[wire.SessionInfo](ctx, "/sessions", q)
}

// EndSessions calls DELETE /sessions to revoke a session, or all sessions of a user.
func (c *Client) EndSessions(ctx context.Context, id, who string) error {
	q := url.Values{}
	add(q, "id", id)
	add(q, "who", who)
	return c.exec(ctx, http.MethodDelete, "/sessions", q, nil)
}

// OwnSessions calls GET /me/sessions to list your sessions.
func (c *Client) OwnSessions(ctx context.Context) iter.Seq2[wire.SessionInfo, error] {
	return c.list[wire.SessionInfo](ctx, "/me/sessions", nil)
}

// EndOwnSessions calls DELETE /me/sessions to revoke one of your sessions, or all except the current one. An empty id
// selects all other sessions.
func (c *Client) EndOwnSessions(ctx context.Context, id string) error {
	q := url.Values{}
	add(q, "id", id)
	return c.exec(ctx, http.MethodDelete, "/me/sessions", q, nil)
}

// ChangePassword calls PUT /me/password to change your password and revoke all your sessions. Customers use PUT
// /accounts/{login}/password.
func (c *Client) ChangePassword(ctx context.Context, p wire.OwnPassword) error {
	return c.exec(ctx, http.MethodPut, "/me/password", nil, p)
}

// StartOIDCLogin calls POST /sessions/issuer to get the OpenID Connect authorization URL for staff single sign-on.
func (c *Client) StartOIDCLogin(ctx context.Context, a wire.OIDCRequest) (wire.OIDCRedirect, error) {
	return c.post[wire.OIDCRedirect](ctx, "/sessions/issuer", nil, a)
}

// Customers calls GET /people/{name}/customers to list a partner's accounts.
func (c *Client) Customers(ctx context.Context, partner string, p Page) iter.Seq2[wire.PartnerCustomer, error] {
	return c.list[wire.PartnerCustomer](ctx, "/people/"+esc(partner)+"/customers", p.query())
}

// NewTOTPSecret calls POST /me/factor to generate a 2FA secret; it takes effect once confirmed.
func (c *Client) NewTOTPSecret(ctx context.Context) (wire.TOTPSecret, error) {
	return c.post[wire.TOTPSecret](ctx, "/me/factor", nil, nil)
}

// Enable2FA calls PUT /me/factor to confirm 2FA setup with a code, and get recovery codes.
func (c *Client) Enable2FA(ctx context.Context, p wire.Enable2FA) (wire.RecoveryCodes, error) {
	return c.call[wire.RecoveryCodes](ctx, http.MethodPut, "/me/factor", nil, p)
}

// Disable2FA calls DELETE /me/factor to disable your two-factor authentication; requires a code.
func (c *Client) Disable2FA(ctx context.Context, code string) error {
	q := url.Values{}
	set(q, "code", code)
	return c.exec(ctx, http.MethodDelete, "/me/factor", q, nil)
}

// CreateInboxLinks calls POST /accounts/{login}/inbox-links to create emergency inbox links, whose holders can read and
// answer the waiting mail of one address.
func (c *Client) CreateInboxLinks(ctx context.Context, login mail.Login, req wire.InboxLinkRequest) (wire.InboxLinksCreated, error) {
	return c.post[wire.InboxLinksCreated](ctx, "/accounts/"+esc(login)+"/inbox-links", nil, req)
}

// InboxLinks calls GET /accounts/{login}/inbox-links to list an account's emergency inbox links, without their secrets.
func (c *Client) InboxLinks(ctx context.Context, login mail.Login) (wire.InboxLinkList, error) {
	return c.get[wire.InboxLinkList](ctx, "/accounts/"+esc(login)+"/inbox-links", nil)
}

// RevokeInboxLinks calls POST /accounts/{login}/inbox-links/revoke to revoke emergency inbox links, and end their
// sessions.
func (c *Client) RevokeInboxLinks(ctx context.Context, login mail.Login, sel wire.InboxLinkSelection) (wire.InboxLinksRevoked, error) {
	return c.post[wire.InboxLinksRevoked](ctx, "/accounts/"+esc(login)+"/inbox-links/revoke", nil, sel)
}

// StartPasskeyLogin calls POST /sessions/passkeys to get a WebAuthn challenge for logging in with a passkey.
func (c *Client) StartPasskeyLogin(ctx context.Context) (wire.PasskeyChallenge, error) {
	return c.post[wire.PasskeyChallenge](ctx, "/sessions/passkeys", nil, nil)
}

// OwnPasskeys calls GET /me/passkeys to list your passkeys.
func (c *Client) OwnPasskeys(ctx context.Context) iter.Seq2[wire.Passkey, error] {
	return c.list[wire.Passkey](ctx, "/me/passkeys", nil)
}

// NewPasskey calls POST /me/passkeys to get a WebAuthn challenge for registering a passkey.
func (c *Client) NewPasskey(ctx context.Context) (wire.PasskeyCreationOptions, error) {
	return c.post[wire.PasskeyCreationOptions](ctx, "/me/passkeys", nil, nil)
}

// PutPasskey calls PUT /me/passkeys to register a passkey with the browser's response to the challenge.
func (c *Client) PutPasskey(ctx context.Context, p wire.PutPasskey) error {
	return c.exec(ctx, http.MethodPut, "/me/passkeys", nil, p)
}

// RemovePasskey calls DELETE /me/passkeys to remove one of your passkeys.
func (c *Client) RemovePasskey(ctx context.Context, id string) error {
	q := url.Values{}
	set(q, "id", id)
	return c.exec(ctx, http.MethodDelete, "/me/passkeys", q, nil)
}

// Passkeys calls GET /passkeys to list a user's passkeys. who has the format used in [wire.SessionInfo].
func (c *Client) Passkeys(ctx context.Context, who string) iter.Seq2[wire.Passkey, error] {
	q := url.Values{}
	set(q, "who", who)
	return c.list[wire.Passkey](ctx, "/passkeys", q)
}

// RevokePasskeys calls DELETE /passkeys to remove one or all of a user's passkeys. An empty id selects all passkeys.
func (c *Client) RevokePasskeys(ctx context.Context, who, id, reason string) error {
	q := url.Values{}
	set(q, "who", who)
	add(q, "id", id)
	add(q, "reason", reason)
	return c.exec(ctx, http.MethodDelete, "/passkeys", q, nil)
}

// Users calls GET /people to list portal users (staff and partners).
func (c *Client) Users(ctx context.Context, p Page) iter.Seq2[wire.User, error] {
	return c.list[wire.User](ctx, "/people", p.query())
}

// User calls GET /people/{name} to get a portal user.
func (c *Client) User(ctx context.Context, name string) (wire.User, error) {
	return c.get[wire.User](ctx, "/people/"+esc(name), nil)
}

// PutUser calls PUT /people/{name} to add or update a portal user.
func (c *Client) PutUser(ctx context.Context, name string, p wire.PutUser) (wire.NewPassword, error) {
	return c.call[wire.NewPassword](ctx, http.MethodPut, "/people/"+esc(name), nil, p)
}

// RemoveUser calls DELETE /people/{name} to remove a portal user and revoke their sessions.
func (c *Client) RemoveUser(ctx context.Context, name, reason string) error {
	q := url.Values{}
	add(q, "reason", reason)
	return c.exec(ctx, http.MethodDelete, "/people/"+esc(name), q, nil)
}

// Reset2FA calls DELETE /factors to reset a user's two-factor authentication. who has the format used in
// [wire.SessionInfo].
func (c *Client) Reset2FA(ctx context.Context, who, reason string) error {
	q := url.Values{}
	set(q, "who", who)
	add(q, "reason", reason)
	return c.exec(ctx, http.MethodDelete, "/factors", q, nil)
}
