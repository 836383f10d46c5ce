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

// Accounts calls GET /accounts to list accounts. Accounts are sorted by login, which is also the cursor.
func (c *Client) Accounts(ctx context.Context, p Page) iter.Seq2[wire.Account, error] {
	return c.list[wire.Account](ctx, "/accounts", p.query())
}

// FindCustomers calls GET /customers to search for customers, with a one-line status for each. The cursor is the Next
// field of the previous response.
func (c *Client) FindCustomers(ctx context.Context, text string, p Page) (wire.Customers, error) {
	q := p.query()
	add(q, "text", text)
	return c.get[wire.Customers](ctx, "/customers", q)
}

// Account calls GET /accounts/{login} to get an account with its domains and usage.
func (c *Client) Account(ctx context.Context, login mail.Login) (wire.AccountInfo, error) {
	return c.get[wire.AccountInfo](ctx, "/accounts/"+esc(login), nil)
}

// AddAccount calls POST /accounts to add an account. It fails if the account exists.
func (c *Client) AddAccount(ctx context.Context, a wire.Account) (wire.Put, error) {
	return c.post[wire.Put](ctx, "/accounts", nil, a)
}

// SetAccount calls PATCH /accounts/{login} to update fields of an account.
func (c *Client) SetAccount(ctx context.Context, login mail.Login, p wire.AccountPatch) (wire.Put, error) {
	return c.call[wire.Put](ctx, http.MethodPatch, "/accounts/"+esc(login), nil, p)
}

// RemoveAccount calls DELETE /accounts/{login} to remove an account that has no domains or mail.
func (c *Client) RemoveAccount(ctx context.Context, login mail.Login) error {
	return c.exec(ctx, http.MethodDelete, "/accounts/"+esc(login), nil, nil)
}

// AccountRemoval calls GET /accounts/{login}/removal to list what prevents the removal of an account, with the commands
// that clear it.
func (c *Client) AccountRemoval(ctx context.Context, login mail.Login) (wire.AccountRemoval, error) {
	return c.get[wire.AccountRemoval](ctx, "/accounts/"+esc(login)+"/removal", nil)
}

// UserMailboxes calls GET /accounts/{login}/mailboxes to list an account's user mailboxes, with its allowance.
func (c *Client) UserMailboxes(ctx context.Context, login mail.Login) (wire.UserMailboxes, error) {
	return c.get[wire.UserMailboxes](ctx, "/accounts/"+esc(login)+"/mailboxes", nil)
}

// AddUserMailbox calls POST /accounts/{login}/mailboxes to add a user mailbox.
func (c *Client) AddUserMailbox(ctx context.Context, login mail.Login, m wire.AddUserMailbox) (wire.UserMailboxResult, error) {
	return c.post[wire.UserMailboxResult](ctx, "/accounts/"+esc(login)+"/mailboxes", nil, m)
}

// UserMailbox calls GET /accounts/{login}/mailboxes/{mailbox} to get a user mailbox. login is that of the account, and
// mailbox is an address or the mailbox's own login.
func (c *Client) UserMailbox(ctx context.Context, login mail.Login, mailbox string) (wire.UserMailbox, error) {
	return c.get[wire.UserMailbox](ctx, "/accounts/"+esc(login)+"/mailboxes/"+esc(mailbox), nil)
}

// SetUserMailbox calls PATCH /accounts/{login}/mailboxes/{mailbox} to update fields of a user mailbox.
func (c *Client) SetUserMailbox(ctx context.Context, login mail.Login, mailbox string, p wire.UserMailboxPatch) (wire.UserMailboxResult, error) {
	return c.call[wire.UserMailboxResult](ctx, http.MethodPatch, "/accounts/"+esc(login)+"/mailboxes/"+esc(mailbox), nil, p)
}

// SetUserMailboxPassword calls PUT /accounts/{login}/mailboxes/{mailbox}/password to set or generate the password of a
// user mailbox.
func (c *Client) SetUserMailboxPassword(ctx context.Context, login mail.Login, mailbox string, p wire.SetPassword) (wire.NewPassword, error) {
	return c.call[wire.NewPassword](ctx, http.MethodPut, "/accounts/"+esc(login)+"/mailboxes/"+esc(mailbox)+"/password", nil, p)
}

// RemoveUserMailbox calls DELETE /accounts/{login}/mailboxes/{mailbox} to remove a user mailbox; it stays recoverable
// for as long as the trash keeps mail.
func (c *Client) RemoveUserMailbox(ctx context.Context, login mail.Login, mailbox string, purge bool) (wire.UserMailboxResult, error) {
	q := url.Values{}
	set(q, "purge", purge)
	return c.call[wire.UserMailboxResult](ctx, http.MethodDelete, "/accounts/"+esc(login)+"/mailboxes/"+esc(mailbox), q, nil)
}

// RecoverUserMailbox calls POST /accounts/{login}/mailboxes/{mailbox}/recover to recover a removed user mailbox with
// its mail and password.
func (c *Client) RecoverUserMailbox(ctx context.Context, login mail.Login, mailbox string) (wire.UserMailboxResult, error) {
	return c.post[wire.UserMailboxResult](ctx, "/accounts/"+esc(login)+"/mailboxes/"+esc(mailbox)+"/recover", nil, nil)
}

// Moves calls GET /moves to list the moves from and to this cluster. Moves are sorted by login, which is also the
// cursor.
func (c *Client) Moves(ctx context.Context, p Page) iter.Seq2[wire.Move, error] {
	return c.list[wire.Move](ctx, "/moves", p.query())
}

// Move calls GET /moves/{login} to get an account's latest move.
func (c *Client) Move(ctx context.Context, login mail.Login) (wire.Move, error) {
	return c.get[wire.Move](ctx, "/moves/"+esc(login), nil)
}

// StartMove calls PUT /moves/{login} to move an account to another cluster.
func (c *Client) StartMove(ctx context.Context, login mail.Login, r wire.StartMove) (wire.MovePlan, error) {
	return c.call[wire.MovePlan](ctx, http.MethodPut, "/moves/"+esc(login), nil, r)
}

// CancelMove calls POST /moves/{login}/cancel to cancel a move.
func (c *Client) CancelMove(ctx context.Context, login mail.Login, r wire.CancelMove) (wire.Move, error) {
	return c.post[wire.Move](ctx, "/moves/"+esc(login)+"/cancel", nil, r)
}

// EndMoveForwarding calls DELETE /moves/{login}/forwarding to stop forwarding a moved account's mail.
func (c *Client) EndMoveForwarding(ctx context.Context, login mail.Login, force bool) (wire.Move, error) {
	q := url.Values{}
	set(q, "force", force)
	return c.call[wire.Move](ctx, http.MethodDelete, "/moves/"+esc(login)+"/forwarding", q, nil)
}

// AccountFilter calls GET /accounts/{login}/filter to get an account's spam filter settings, each with its value,
// source and description.
func (c *Client) AccountFilter(ctx context.Context, login mail.Login) (wire.EffectiveFilter, error) {
	return c.get[wire.EffectiveFilter](ctx, "/accounts/"+esc(login)+"/filter", nil)
}

// SendLogin calls POST /logins to report that a customer went online or offline.
func (c *Client) SendLogin(ctx context.Context, e wire.LoginEvent) (wire.LoginResult, error) {
	return c.post[wire.LoginResult](ctx, "/logins", nil, e)
}

// Logins calls GET /logins to list customers who are or were online. The cursor is a login.
func (c *Client) Logins(ctx context.Context, online, double bool, p Page) iter.Seq2[wire.Presence, error] {
	q := p.query()
	set(q, "online", online)
	set(q, "double", double)
	return c.list[wire.Presence](ctx, "/logins", q)
}

// Login calls GET /logins/{login} to get the online sessions of a login.
func (c *Client) Login(ctx context.Context, login mail.Login) (wire.Presence, error) {
	return c.get[wire.Presence](ctx, "/logins/"+esc(login), nil)
}

// Offers calls GET /accounts/{login}/offers to list the paid upgrades available to a customer.
func (c *Client) Offers(ctx context.Context, login mail.Login) ([]wire.Offer, error) {
	return c.get[[]wire.Offer](ctx, "/accounts/"+esc(login)+"/offers", nil)
}

// Order calls POST /accounts/{login}/orders to order an upgrade; it takes effect immediately, and the price is recorded
// in the audit log.
func (c *Client) Order(ctx context.Context, login mail.Login, o wire.PutOrder) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/orders", nil, o)
}

// Passwords calls GET /accounts/{login}/passwords to list the credentials of an account and its sending accounts,
// without secrets.
func (c *Client) Passwords(ctx context.Context, login mail.Login) iter.Seq2[wire.PasswordInfo, error] {
	return c.list[wire.PasswordInfo](ctx, "/accounts/"+esc(login)+"/passwords", nil)
}

// RemovePassword calls DELETE /accounts/{login}/password to remove an account's password, so that it can no longer be
// used to log in. If atrn is true, the ATRN secret is removed instead.
func (c *Client) RemovePassword(ctx context.Context, login mail.Login, atrn bool) error {
	q := url.Values{}
	set(q, "atrn", atrn)
	return c.exec(ctx, http.MethodDelete, "/accounts/"+esc(login)+"/password", q, nil)
}

// Impersonate calls POST /accounts/{login}/visits to view the portal as a customer for the rest of the session; this is
// recorded in the account's audit log.
func (c *Client) Impersonate(ctx context.Context, login mail.Login, reason string) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/visits", nil, wire.Impersonation{Reason: reason})
}

// SetPartner calls PUT /accounts/{login}/partner to assign an account to a partner, who gets the customer's view of it.
// An empty partner removes the assignment.
func (c *Client) SetPartner(ctx context.Context, login mail.Login, partner string) error {
	return c.exec(ctx, http.MethodPut, "/accounts/"+esc(login)+"/partner", nil, wire.SetPartner{Partner: partner})
}

// SetAccountRoute calls PUT /accounts/{login}/route to test a new route for an account, and save it if the server
// accepts the account's mail.
func (c *Client) SetAccountRoute(ctx context.Context, login mail.Login, r wire.RouteRequest) (wire.RouteTestResult, error) {
	return c.call[wire.RouteTestResult](ctx, http.MethodPut, "/accounts/"+esc(login)+"/route", nil, r)
}

// SetOutageNotice calls PUT /accounts/{login}/outage-notice to set how long mail waits for the customer's server before
// the customer is notified.
func (c *Client) SetOutageNotice(ctx context.Context, login mail.Login, p wire.PutOutageNotice) (wire.OutageNotice, error) {
	return c.call[wire.OutageNotice](ctx, http.MethodPut, "/accounts/"+esc(login)+"/outage-notice", nil, p)
}

// PutEntry calls POST /lists to block or allow a sender, domain, client or network. The allowlist does not bypass
// attachment, macro or virus checks; to allow file types, see set-domain-filter.
func (c *Client) PutEntry(ctx context.Context, p wire.ListPut) (wire.ListResult, error) {
	return c.post[wire.ListResult](ctx, "/lists", nil, p)
}

// SetupGuide calls GET /accounts/{login}/advice to get setup instructions for the customer, in the account's language.
func (c *Client) SetupGuide(ctx context.Context, login mail.Login, locale string, dns bool) (wire.SetupGuide, error) {
	q := url.Values{}
	set(q, "dns", dns)
	add(q, "locale", locale)
	return c.get[wire.SetupGuide](ctx, "/accounts/"+esc(login)+"/advice", q)
}

// SetupGuideFor calls GET /accounts/{login}/advice to get setup instructions for the customer, in the account's
// language. It is [Client.SetupGuide] for one kind of mail server, from [wire.ServerSoftware]. An empty locale selects
// the account's language.
func (c *Client) SetupGuideFor(ctx context.Context, login mail.Login, software, locale string, dns bool) (wire.SetupGuide, error) {
	q := url.Values{}
	set(q, "dns", dns)
	add(q, "locale", locale)
	add(q, "software", software)
	return c.get[wire.SetupGuide](ctx, "/accounts/"+esc(login)+"/advice", q)
}
