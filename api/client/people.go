package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// LogIn begins a session.
func (c *Client) LogIn(ctx context.Context, in wire.LogIn) (wire.LoggedIn, error) {
	return call[wire.LoggedIn](ctx, c, http.MethodPost, "/sessions", nil, in)
}

// SendLink sends somebody a letter with a link by which he can log in.
func (c *Client) SendLink(ctx context.Context, l wire.Link) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/sessions/links", nil, l)
	return err
}

// Me says who makes the calls.
func (c *Client) Me(ctx context.Context) (wire.Me, error) {
	return call[wire.Me](ctx, c, http.MethodGet, "/me", nil, nil)
}

// LogOut ends the session by which the calls are made.
func (c *Client) LogOut(ctx context.Context) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/me", nil, nil)
	return err
}

// Sessions gives who is logged in; who is as in wire.SessionInfo, empty: everybody.
func (c *Client) Sessions(ctx context.Context, who string) iter.Seq2[wire.SessionInfo, error] {
	q := url.Values{}
	add(q, "who", who)
	return rows[wire.SessionInfo](ctx, c, http.MethodGet, "/sessions", q, nil)
}

// EndSessions ends one session, or all of somebody.
func (c *Client) EndSessions(ctx context.Context, id, who string) error {
	q := url.Values{}
	add(q, "id", id)
	add(q, "who", who)
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/sessions", q, nil)
	return err
}

// OwnSessions gives where the caller is logged in.
func (c *Client) OwnSessions(ctx context.Context) iter.Seq2[wire.SessionInfo, error] {
	return rows[wire.SessionInfo](ctx, c, http.MethodGet, "/me/sessions", nil, nil)
}

// EndOwnSessions ends one of them; empty: all but that by which the call is made.
func (c *Client) EndOwnSessions(ctx context.Context, id string) error {
	q := url.Values{}
	add(q, "id", id)
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/me/sessions", q, nil)
	return err
}

// ChangePassword changes the caller's own; all his sessions end.
func (c *Client) ChangePassword(ctx context.Context, p wire.OwnPassword) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPut, "/me/password", nil, p)
	return err
}

// AskIssuer says where somebody of the provider proves who he is to another server.
func (c *Client) AskIssuer(ctx context.Context, a wire.Ask) (wire.Asked, error) {
	return call[wire.Asked](ctx, c, http.MethodPost, "/sessions/issuer", nil, a)
}

// Customers gives the accounts of a partner.
func (c *Client) Customers(ctx context.Context, partner string, p Page) iter.Seq2[wire.PartnerCustomer, error] {
	return rows[wire.PartnerCustomer](ctx, c, http.MethodGet, "/people/"+esc(partner)+"/customers", p.query(), nil)
}

// NewFactor makes up a second factor for the caller.
func (c *Client) NewFactor(ctx context.Context) (wire.Factor, error) {
	return call[wire.Factor](ctx, c, http.MethodPost, "/me/factor", nil, nil)
}

// PutFactor sets it up, and gives spare codes.
func (c *Client) PutFactor(ctx context.Context, p wire.PutFactor) (wire.SpareCodes, error) {
	return call[wire.SpareCodes](ctx, c, http.MethodPut, "/me/factor", nil, p)
}

// RemoveFactor takes the caller's second factor, by a code of it.
func (c *Client) RemoveFactor(ctx context.Context, code string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/me/factor", url.Values{"code": {code}}, nil)
	return err
}

// AskPasskey gets the question that a passkey answers, to log in with it.
func (c *Client) AskPasskey(ctx context.Context) (wire.PasskeyQuestion, error) {
	return call[wire.PasskeyQuestion](ctx, c, http.MethodPost, "/sessions/passkeys", nil, nil)
}

// OwnPasskeys gives those of the caller.
func (c *Client) OwnPasskeys(ctx context.Context) iter.Seq2[wire.Passkey, error] {
	return rows[wire.Passkey](ctx, c, http.MethodGet, "/me/passkeys", nil, nil)
}

// NewPasskey gets the question by which the caller's browser makes a passkey.
func (c *Client) NewPasskey(ctx context.Context) (wire.NewPasskeyQuestion, error) {
	return call[wire.NewPasskeyQuestion](ctx, c, http.MethodPost, "/me/passkeys", nil, nil)
}

// PutPasskey adds it.
func (c *Client) PutPasskey(ctx context.Context, p wire.PutPasskey) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPut, "/me/passkeys", nil, p)
	return err
}

// RemovePasskey takes one of the caller's.
func (c *Client) RemovePasskey(ctx context.Context, id string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/me/passkeys", url.Values{"id": {id}}, nil)
	return err
}

// Passkeys gives those of somebody; who is as in wire.SessionInfo.
func (c *Client) Passkeys(ctx context.Context, who string) iter.Seq2[wire.Passkey, error] {
	return rows[wire.Passkey](ctx, c, http.MethodGet, "/passkeys", url.Values{"who": {who}}, nil)
}

// DropPasskeys takes one passkey of somebody who has lost it; with an empty id all.
func (c *Client) DropPasskeys(ctx context.Context, who, id, reason string) error {
	q := url.Values{"who": {who}}
	add(q, "id", id)
	add(q, "reason", reason)
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/passkeys", q, nil)
	return err
}

// People gives all who may log in to the pages for the provider, and partners.
func (c *Client) People(ctx context.Context, p Page) iter.Seq2[wire.Person, error] {
	return rows[wire.Person](ctx, c, http.MethodGet, "/people", p.query(), nil)
}

// Person is one of them.
func (c *Client) Person(ctx context.Context, name string) (wire.Person, error) {
	return call[wire.Person](ctx, c, http.MethodGet, "/people/"+esc(name), nil, nil)
}

// PutPerson adds or changes one of them.
func (c *Client) PutPerson(ctx context.Context, name string, p wire.PutPerson) (wire.NewPassword, error) {
	return call[wire.NewPassword](ctx, c, http.MethodPut, "/people/"+esc(name), nil, p)
}

// RemovePerson takes one away.
func (c *Client) RemovePerson(ctx context.Context, name, reason string) error {
	q := url.Values{}
	add(q, "reason", reason)
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/people/"+esc(name), q, nil)
	return err
}

// DropFactor takes the second factor of somebody who has lost it; who is as in wire.SessionInfo.
func (c *Client) DropFactor(ctx context.Context, who, reason string) error {
	q := url.Values{"who": {who}}
	add(q, "reason", reason)
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/factors", q, nil)
	return err
}

// Visit lets the caller's session see the pages of an account as its customer does.
func (c *Client) Visit(ctx context.Context, login mail.Login, reason string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/visits", nil, wire.Visit{Reason: reason})
	return err
}

// SetPartner gives an account to a partner; empty: to nobody.
func (c *Client) SetPartner(ctx context.Context, login mail.Login, partner string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/partner", nil, wire.SetPartner{Partner: partner})
	return err
}

// Local calls a node in this process, through its handler for callers over TCP. from is the address
// for which the call is made. This client does not wait for the rate limit.
func Local(h http.Handler, token, from string) *Client {
	return &Client{base: "http://here", what: "this node", token: token, noRetry: true, http: &http.Client{Transport: inside{h, from}}}
}

// For makes the calls of a client for one account: see wire.ForHeader.
func (c *Client) For(login mail.Login) *Client {
	out := *c
	out.account = login
	return &out
}
