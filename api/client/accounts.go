package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Accounts gives the accounts in order of login; the cursor is a login.
func (c *Client) Accounts(ctx context.Context, p Page) iter.Seq2[wire.Account, error] {
	return rows[wire.Account](ctx, c, http.MethodGet, "/accounts", p.query(), nil)
}

// FindCustomers finds customers by what people say of them; the cursor is next of the answer before.
func (c *Client) FindCustomers(ctx context.Context, text string, p Page) (wire.Customers, error) {
	q := p.query()
	add(q, "text", text)
	return call[wire.Customers](ctx, c, http.MethodGet, "/customers", q, nil)
}

// Account gives one account.
func (c *Client) Account(ctx context.Context, login mail.Login) (wire.AccountInfo, error) {
	return call[wire.AccountInfo](ctx, c, http.MethodGet, "/accounts/"+esc(string(login)), nil, nil)
}

// AddAccount adds an account that must not exist yet.
func (c *Client) AddAccount(ctx context.Context, a wire.Account) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPost, "/accounts", nil, a)
}

// PutAccount adds or replaces an account.
func (c *Client) PutAccount(ctx context.Context, a wire.Account) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPut, "/accounts/"+esc(string(a.Login)), nil, a)
}

// SetAccount changes what the patch gives.
func (c *Client) SetAccount(ctx context.Context, login mail.Login, p wire.AccountPatch) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPatch, "/accounts/"+esc(string(login)), nil, p)
}

// RemoveAccount removes an account that has neither domains nor mail.
func (c *Client) RemoveAccount(ctx context.Context, login mail.Login) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/accounts/"+esc(string(login)), nil, nil)
	return err
}

// Explain tells why an account's mail does not arrive. dns and probe say whether
// to ask DNS and the customer's server.
func (c *Client) Explain(ctx context.Context, login mail.Login, dns, probe bool) (wire.Explain, error) {
	return c.ExplainTo(ctx, login, "", dns, probe)
}

// ExplainTo is Explain with words for the customer, in the language of locale.
func (c *Client) ExplainTo(ctx context.Context, login mail.Login, locale string, dns, probe bool) (wire.Explain, error) {
	return c.ExplainAddress(ctx, login, "", locale, dns, probe)
}

// ExplainAddress is ExplainTo with what keeps mail from one address of his, though that of others arrives.
func (c *Client) ExplainAddress(ctx context.Context, login mail.Login, address, locale string, dns, probe bool) (wire.Explain, error) {
	q := url.Values{"dns": {strconv.FormatBool(dns)}, "probe": {strconv.FormatBool(probe)}}
	add(q, "address", address)
	add(q, "locale", locale)
	path := "/accounts/" + esc(string(login)) + "/explain"
	e, err := call[wire.Explain](ctx, c, http.MethodGet, path, q, nil)
	if address != "" && mail.KindOf(err) == mail.Invalid && strings.Contains(err.Error(), "unknown query parameter") { // an older server, during an upgrade
		q.Del("address")
		return call[wire.Explain](ctx, c, http.MethodGet, path, q, nil)
	}
	return e, err
}

// ImportAccounts adds or replaces accounts with their domains from a file in the
// format csv or jsonl. name stands for the file in the texts of errors. What the file has
// no column for is emptied: see UpdateAccounts.
func (c *Client) ImportAccounts(ctx context.Context, file io.Reader, format, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error) {
	return c.update(ctx, "/import/accounts", file, format, name, dryRun, told)
}

func (c *Client) update(ctx context.Context, path string, file io.Reader, format, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error) {
	q := url.Values{"format": {format}}
	add(q, "name", name)
	if dryRun {
		q.Set("dry_run", "true")
	}
	return work(ctx, c, path, q, file, told)
}

// UpdateAccounts adds accounts with their domains from a file, or changes what the file has
// columns for. With dryRun it only tells what would change.
func (c *Client) UpdateAccounts(ctx context.Context, file io.Reader, format, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error) {
	return c.update(ctx, "/update/accounts", file, format, name, dryRun, told)
}

// UpdateDomains does the same with domains.
func (c *Client) UpdateDomains(ctx context.Context, file io.Reader, format, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error) {
	return c.update(ctx, "/update/domains", file, format, name, dryRun, told)
}

// ExportAccounts writes all accounts with their domains to w.
func (c *Client) ExportAccounts(ctx context.Context, w io.Writer, format string) error {
	return c.copy(ctx, w, "/export/accounts", url.Values{"format": {format}})
}

func (c *Client) copy(ctx context.Context, w io.Writer, path string, q url.Values) error {
	resp, err := c.send(ctx, http.MethodGet, path, q, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	}
	return nil
}

// Domains gives the domains in order of name, of one account if login is given;
// the cursor is a name.
func (c *Client) Domains(ctx context.Context, login mail.Login, p Page) iter.Seq2[wire.Domain, error] {
	q := p.query()
	add(q, "account", string(login))
	return rows[wire.Domain](ctx, c, http.MethodGet, "/domains", q, nil)
}

// Domain gives one domain.
func (c *Client) Domain(ctx context.Context, name mail.Domain) (wire.Domain, error) {
	return call[wire.Domain](ctx, c, http.MethodGet, "/domains/"+esc(string(name)), nil, nil)
}

// AddDomain adds a domain that must not exist yet.
func (c *Client) AddDomain(ctx context.Context, d wire.Domain) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPost, "/domains", nil, d)
}

// PutDomain adds or replaces a domain.
func (c *Client) PutDomain(ctx context.Context, d wire.Domain) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPut, "/domains/"+esc(string(d.Name)), nil, d)
}

// SetDomain changes what the patch gives.
func (c *Client) SetDomain(ctx context.Context, name mail.Domain, p wire.DomainPatch) (wire.Put, error) {
	return call[wire.Put](ctx, c, http.MethodPatch, "/domains/"+esc(string(name)), nil, p)
}

// RemoveDomain removes a domain; its queued mail stays with the account.
func (c *Client) RemoveDomain(ctx context.Context, name mail.Domain) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/domains/"+esc(string(name)), nil, nil)
	return err
}

// CheckDomain tells whether a domain's mail comes here and where it goes.
func (c *Client) CheckDomain(ctx context.Context, name mail.Domain) (wire.DomainCheck, error) {
	return call[wire.DomainCheck](ctx, c, http.MethodGet, "/domains/"+esc(string(name))+"/check", nil, nil)
}

// Recipients gives what is known of a domain's recipients. listed: only those in the
// customer's own list.
func (c *Client) Recipients(ctx context.Context, domain mail.Domain, listed bool, p Page) iter.Seq2[wire.KnownRecipient, error] {
	q := p.query()
	if listed {
		q.Set("listed", "true")
	}
	return rows[wire.KnownRecipient](ctx, c, http.MethodGet, recipientsPath(domain), q, nil)
}

func recipientsPath(domain mail.Domain) string {
	return "/domains/" + esc(string(domain)) + "/recipients"
}

// Recipient gives what is known of one address.
func (c *Client) Recipient(ctx context.Context, domain mail.Domain, address string) (wire.KnownRecipient, error) {
	return call[wire.KnownRecipient](ctx, c, http.MethodGet, recipientsPath(domain)+"/"+esc(address), nil, nil)
}

// RecipientsSummary tells of the customer's list, and how his server answers.
func (c *Client) RecipientsSummary(ctx context.Context, domain mail.Domain) (wire.Recipients, error) {
	return call[wire.Recipients](ctx, c, http.MethodGet, "/domains/"+esc(string(domain))+"/recipients-summary", nil, nil)
}

// PutRecipients replaces a customer's list.
func (c *Client) PutRecipients(ctx context.Context, domain mail.Domain, l wire.RecipientsList) (wire.RecipientsChanged, error) {
	return call[wire.RecipientsChanged](ctx, c, http.MethodPut, recipientsPath(domain), nil, l)
}

// ChangeRecipients changes it, or has the customer's server asked again.
func (c *Client) ChangeRecipients(ctx context.Context, domain mail.Domain, p wire.RecipientsPatch) (wire.RecipientsChanged, error) {
	return call[wire.RecipientsChanged](ctx, c, http.MethodPatch, recipientsPath(domain), nil, p)
}

// AccountFilter tells what counts for an account's mail in the spam filter.
func (c *Client) AccountFilter(ctx context.Context, login mail.Login) (wire.FilterInForce, error) {
	return call[wire.FilterInForce](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/filter", nil, nil)
}

// SetAccountFilter changes the settings that are named; an empty value goes back to the provider's.
func (c *Client) SetAccountFilter(ctx context.Context, login mail.Login, f wire.Filters) (wire.FilterInForce, error) {
	return call[wire.FilterInForce](ctx, c, http.MethodPatch, "/accounts/"+esc(string(login))+"/filter", nil, f)
}

// DomainFilter tells what counts for a domain's mail in the spam filter.
func (c *Client) DomainFilter(ctx context.Context, name mail.Domain) (wire.FilterInForce, error) {
	return call[wire.FilterInForce](ctx, c, http.MethodGet, "/domains/"+esc(string(name))+"/filter", nil, nil)
}

// SetDomainFilter changes the settings that are named; an empty value goes back to the account's.
func (c *Client) SetDomainFilter(ctx context.Context, name mail.Domain, f wire.Filters) (wire.FilterInForce, error) {
	return call[wire.FilterInForce](ctx, c, http.MethodPatch, "/domains/"+esc(string(name))+"/filter", nil, f)
}

// SetAges changes how long a domain's mail waits.
func (c *Client) SetAges(ctx context.Context, name mail.Domain, p wire.AgesPatch) (wire.DomainAges, error) {
	return call[wire.DomainAges](ctx, c, http.MethodPatch, "/domains/"+esc(string(name))+"/ages", nil, p)
}
