// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Accounts calls GET /accounts to list accounts. Accounts are sorted by login, which is also the cursor.
func (c *Client) Accounts(ctx context.Context, p Page) iter.Seq2[wire.Account, error] {
	return rows[wire.Account](ctx, c, http.MethodGet, "/accounts", p.query(), nil)
}

// FindCustomers calls GET /customers to search for customers, with a one-line status for each. The cursor is the Next
// field of the previous response.
func (c *Client) FindCustomers(ctx context.Context, text string, p Page) (wire.Customers, error) {
	q := p.query()
	add(q, "text", text)
	return call[wire.Customers](ctx, c, http.MethodGet, "/customers", q, nil)
}

// Account calls GET /accounts/{login} to get an account with its domains and usage.
func (c *Client) Account(ctx context.Context, login mail.Login) (wire.AccountInfo, error) {
	return call[wire.AccountInfo](ctx, c, http.MethodGet, "/accounts/"+esc(string(login)), nil, nil)
}

// AddAccount calls POST /accounts to add an account. It fails if the account exists.
func (c *Client) AddAccount(ctx context.Context, a wire.Account) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPost, "/accounts", nil, a)
}

// SetAccount calls PATCH /accounts/{login} to update fields of an account.
func (c *Client) SetAccount(ctx context.Context, login mail.Login, p wire.AccountPatch) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPatch, "/accounts/"+esc(string(login)), nil, p)
}

// RemoveAccount calls DELETE /accounts/{login} to remove an account that has no domains or mail.
func (c *Client) RemoveAccount(ctx context.Context, login mail.Login) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/accounts/"+esc(string(login)), nil, nil)
	return err
}

// AccountRemoval calls GET /accounts/{login}/removal to list what prevents the removal of an account, with the commands
// that clear it.
func (c *Client) AccountRemoval(ctx context.Context, login mail.Login) (wire.AccountRemoval, error) {
	return call[wire.AccountRemoval](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/removal", nil, nil)
}

// UserMailboxes calls GET /accounts/{login}/mailboxes to list an account's user mailboxes, with its allowance.
func (c *Client) UserMailboxes(ctx context.Context, login mail.Login) (wire.UserMailboxes, error) {
	return call[wire.UserMailboxes](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mailboxes", nil, nil)
}

// AddUserMailbox calls POST /accounts/{login}/mailboxes to add a user mailbox.
func (c *Client) AddUserMailbox(ctx context.Context, login mail.Login, m wire.AddUserMailbox) (wire.UserMailboxResult, error) {
	return call[wire.UserMailboxResult](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mailboxes", nil, m)
}

// UserMailbox calls GET /accounts/{login}/mailboxes/{mailbox} to get a user mailbox. login is that of the account, and
// mailbox is an address or the mailbox's own login.
func (c *Client) UserMailbox(ctx context.Context, login mail.Login, mailbox string) (wire.UserMailbox, error) {
	return call[wire.UserMailbox](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mailboxes/"+esc(mailbox), nil, nil)
}

// SetUserMailbox calls PATCH /accounts/{login}/mailboxes/{mailbox} to update fields of a user mailbox.
func (c *Client) SetUserMailbox(ctx context.Context, login mail.Login, mailbox string, p wire.UserMailboxPatch) (wire.UserMailboxResult, error) {
	return call[wire.UserMailboxResult](ctx, c, http.MethodPatch, "/accounts/"+esc(string(login))+"/mailboxes/"+esc(mailbox), nil, p)
}

// SetUserMailboxPassword calls PUT /accounts/{login}/mailboxes/{mailbox}/password to set or generate the password of a
// user mailbox.
func (c *Client) SetUserMailboxPassword(ctx context.Context, login mail.Login, mailbox string, p wire.SetPassword) (wire.NewPassword, error) {
	return call[wire.NewPassword](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/mailboxes/"+esc(mailbox)+"/password", nil, p)
}

// RemoveUserMailbox calls DELETE /accounts/{login}/mailboxes/{mailbox} to remove a user mailbox; it stays recoverable
// for as long as the trash keeps mail.
func (c *Client) RemoveUserMailbox(ctx context.Context, login mail.Login, mailbox string, purge bool) (wire.UserMailboxResult, error) {
	q := url.Values{}
	q.Set("purge", fmt.Sprint(purge))
	return call[wire.UserMailboxResult](ctx, c, http.MethodDelete, "/accounts/"+esc(string(login))+"/mailboxes/"+esc(mailbox), q, nil)
}

// RecoverUserMailbox calls POST /accounts/{login}/mailboxes/{mailbox}/recover to recover a removed user mailbox with
// its mail and password.
func (c *Client) RecoverUserMailbox(ctx context.Context, login mail.Login, mailbox string) (wire.UserMailboxResult, error) {
	return call[wire.UserMailboxResult](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mailboxes/"+esc(mailbox)+"/recover", nil, nil)
}

// Moves calls GET /moves to list the moves from and to this cluster. Moves are sorted by login, which is also the
// cursor.
func (c *Client) Moves(ctx context.Context, p Page) iter.Seq2[wire.Move, error] {
	return rows[wire.Move](ctx, c, http.MethodGet, "/moves", p.query(), nil)
}

// Move calls GET /moves/{login} to get an account's latest move.
func (c *Client) Move(ctx context.Context, login mail.Login) (wire.Move, error) {
	return call[wire.Move](ctx, c, http.MethodGet, "/moves/"+esc(string(login)), nil, nil)
}

// StartMove calls PUT /moves/{login} to move an account to another cluster.
func (c *Client) StartMove(ctx context.Context, login mail.Login, r wire.StartMove) (wire.MovePlan, error) {
	return call[wire.MovePlan](ctx, c, http.MethodPut, "/moves/"+esc(string(login)), nil, r)
}

// CancelMove calls POST /moves/{login}/cancel to cancel a move.
func (c *Client) CancelMove(ctx context.Context, login mail.Login, r wire.CancelMove) (wire.Move, error) {
	return call[wire.Move](ctx, c, http.MethodPost, "/moves/"+esc(string(login))+"/cancel", nil, r)
}

// EndMoveForwarding calls DELETE /moves/{login}/forwarding to stop forwarding a moved account's mail.
func (c *Client) EndMoveForwarding(ctx context.Context, login mail.Login, force bool) (wire.Move, error) {
	q := url.Values{}
	q.Set("force", fmt.Sprint(force))
	return call[wire.Move](ctx, c, http.MethodDelete, "/moves/"+esc(string(login))+"/forwarding", q, nil)
}

// AccountFilter calls GET /accounts/{login}/filter to get an account's spam filter settings, each with its value,
// source and description.
func (c *Client) AccountFilter(ctx context.Context, login mail.Login) (wire.EffectiveFilter, error) {
	return call[wire.EffectiveFilter](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/filter", nil, nil)
}

// SendLogin calls POST /logins to report that a customer went online or offline.
func (c *Client) SendLogin(ctx context.Context, e wire.LoginEvent) (wire.LoginResult, error) {
	return call[wire.LoginResult](ctx, c, http.MethodPost, "/logins", nil, e)
}

// Logins calls GET /logins to list customers who are or were online. The cursor is a login.
func (c *Client) Logins(ctx context.Context, online, double bool, p Page) iter.Seq2[wire.Presence, error] {
	q := p.query()
	q.Set("online", fmt.Sprint(online))
	q.Set("double", fmt.Sprint(double))
	return rows[wire.Presence](ctx, c, http.MethodGet, "/logins", q, nil)
}

// Login calls GET /logins/{login} to get the online sessions of a login.
func (c *Client) Login(ctx context.Context, login mail.Login) (wire.Presence, error) {
	return call[wire.Presence](ctx, c, http.MethodGet, "/logins/"+esc(string(login)), nil, nil)
}

// Offers calls GET /accounts/{login}/offers to list the paid upgrades available to a customer.
func (c *Client) Offers(ctx context.Context, login mail.Login) ([]wire.Offer, error) {
	return call[[]wire.Offer](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/offers", nil, nil)
}

// Order calls POST /accounts/{login}/orders to order an upgrade; it takes effect immediately, and the price is recorded
// in the audit log.
func (c *Client) Order(ctx context.Context, login mail.Login, o wire.PutOrder) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/orders", nil, o)
	return err
}

// Passwords calls GET /accounts/{login}/passwords to list the credentials of an account and its sending accounts,
// without secrets.
func (c *Client) Passwords(ctx context.Context, login mail.Login) iter.Seq2[wire.PasswordInfo, error] {
	return rows[wire.PasswordInfo](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/passwords", nil, nil)
}

// RemovePassword calls DELETE /accounts/{login}/password to remove an account's password, so that it can no longer be
// used to log in. If atrn is true, the ATRN secret is removed instead.
func (c *Client) RemovePassword(ctx context.Context, login mail.Login, atrn bool) error {
	q := url.Values{}
	q.Set("atrn", fmt.Sprint(atrn))
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/accounts/"+esc(string(login))+"/password", q, nil)
	return err
}

// Impersonate calls POST /accounts/{login}/visits to view the portal as a customer for the rest of the session; this is
// recorded in the account's audit log.
func (c *Client) Impersonate(ctx context.Context, login mail.Login, reason string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/visits", nil, wire.Impersonation{Reason: reason})
	return err
}

// SetPartner calls PUT /accounts/{login}/partner to assign an account to a partner, who gets the customer's view of it.
// An empty partner removes the assignment.
func (c *Client) SetPartner(ctx context.Context, login mail.Login, partner string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/partner", nil, wire.SetPartner{Partner: partner})
	return err
}

// SetAccountRoute calls PUT /accounts/{login}/route to test a new route for an account, and save it if the server
// accepts the account's mail.
func (c *Client) SetAccountRoute(ctx context.Context, login mail.Login, r wire.RouteRequest) (wire.RouteTestResult, error) {
	return call[wire.RouteTestResult](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/route", nil, r)
}

// SetOutageNotice calls PUT /accounts/{login}/outage-notice to set how long mail waits for the customer's server before
// the customer is notified.
func (c *Client) SetOutageNotice(ctx context.Context, login mail.Login, p wire.PutOutageNotice) (wire.OutageNotice, error) {
	return call[wire.OutageNotice](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/outage-notice", nil, p)
}

// PutEntry calls POST /lists to block or allow a sender, domain, client or network. The allowlist does not bypass
// attachment, macro or virus checks; to allow file types, see set-domain-filter.
func (c *Client) PutEntry(ctx context.Context, p wire.ListPut) (wire.ListResult, error) {
	return call[wire.ListResult](ctx, c, http.MethodPost, "/lists", nil, p)
}

// SetupGuide calls GET /accounts/{login}/advice to get setup instructions for the customer, in the account's language.
func (c *Client) SetupGuide(ctx context.Context, login mail.Login, locale string, dns bool) (wire.SetupGuide, error) {
	q := url.Values{}
	q.Set("dns", fmt.Sprint(dns))
	add(q, "locale", locale)
	return call[wire.SetupGuide](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/advice", q, nil)
}

// SetupGuideFor calls GET /accounts/{login}/advice to get setup instructions for the customer, in the account's
// language. It is [Client.SetupGuide] for one kind of mail server, from [wire.ServerSoftware]. An empty locale selects
// the account's language.
func (c *Client) SetupGuideFor(ctx context.Context, login mail.Login, software, locale string, dns bool) (wire.SetupGuide, error) {
	q := url.Values{}
	q.Set("dns", fmt.Sprint(dns))
	add(q, "locale", locale)
	add(q, "software", software)
	return call[wire.SetupGuide](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/advice", q, nil)
}
