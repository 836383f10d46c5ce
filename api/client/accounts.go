package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// PutAccount adds or replaces an account.
func (c *Client) PutAccount(ctx context.Context, a wire.Account) (wire.Put, error) {
	return c.call[wire.Put](ctx, http.MethodPut, "/accounts/"+esc(a.Login), nil, a)
}

// Explain diagnoses why an account's inbound mail is not arriving. dns enables DNS lookups, and probe enables a
// test connection to the customer's server.
func (c *Client) Explain(ctx context.Context, login mail.Login, dns, probe bool) (wire.Explain, error) {
	return c.ExplainTo(ctx, login, "", dns, probe)
}

// ExplainTo is like Explain, but adds customer-facing text in the language of locale.
func (c *Client) ExplainTo(ctx context.Context, login mail.Login, locale string, dns, probe bool) (wire.Explain, error) {
	return c.ExplainAddress(ctx, login, "", locale, dns, probe)
}

// ExplainAddress is like ExplainTo, but also checks whether mail for one recipient address of the account is
// rejected.
func (c *Client) ExplainAddress(ctx context.Context, login mail.Login, address, locale string, dns, probe bool) (wire.Explain, error) {
	q := url.Values{"dns": {strconv.FormatBool(dns)}, "probe": {strconv.FormatBool(probe)}}
	add(q, "address", address)
	add(q, "locale", locale)
	path := "/accounts/" + esc(login) + "/explain"
	return c.get[wire.Explain](ctx, path, q)
}

// ImportAccounts adds or replaces accounts and their domains from a file. format is "csv" or "jsonl", and name
// identifies the file in error messages. Fields without a column are cleared; use UpdateAccounts to keep them.
func (c *Client) ImportAccounts(ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.importFile(ctx, "/import/accounts", file, format, name, dryRun, onProgress)
}

func (c *Client) importFile(ctx context.Context, path string, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, path, importQuery(c.forceQuery(), format, name, dryRun), file, onProgress)
}

// importQuery adds the parameters of an import to q.
func importQuery(q url.Values, format, name string, dryRun bool) url.Values {
	q.Set("format", format)
	add(q, "name", name)
	addFlag(q, "dry_run", dryRun)
	return q
}

// UpdateAccounts adds or updates accounts and their domains from a file. Only the fields that have a column change.
// If dryRun is true, it reports the changes without applying them.
func (c *Client) UpdateAccounts(ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.importFile(ctx, "/update/accounts", file, format, name, dryRun, onProgress)
}

// SyncAccounts is like UpdateAccounts, but also disables the accounts that have left the file and removes the domains
// that have left their rows. It changes nothing if there are more than maxRemovals of those.
func (c *Client) SyncAccounts(ctx context.Context, file io.Reader, format, name string, dryRun bool, maxRemovals int, onProgress func(wire.Progress)) (wire.Progress, error) {
	q := importQuery(url.Values{"max_removals": {strconv.Itoa(maxRemovals)}}, format, name, dryRun)
	return c.callWithProgress(ctx, "/sync/accounts", q, file, onProgress)
}

// UpdateDomains adds or updates domains from a file. Its parameters are those of UpdateAccounts.
func (c *Client) UpdateDomains(ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.importFile(ctx, "/update/domains", file, format, name, dryRun, onProgress)
}

// ExportAccounts writes all accounts and their domains to w. format is "csv" or "jsonl".
func (c *Client) ExportAccounts(ctx context.Context, w io.Writer, format string) error {
	return c.ExportAccountsWith(ctx, w, format, ExportOptions{})
}

// ExportOptions selects what an account export includes besides accounts and domains.
type ExportOptions struct {
	Mailboxes bool // a record for each user mailbox
	Passwords bool // password hashes; operators only
}

// ExportAccountsWith is like ExportAccounts, with options.
func (c *Client) ExportAccountsWith(ctx context.Context, w io.Writer, format string, o ExportOptions) error {
	q := url.Values{"format": {format}}
	addFlag(q, "mailboxes", o.Mailboxes)
	addFlag(q, "passwords", o.Passwords)
	return c.copyTo(ctx, w, "/export/accounts", q)
}

func (c *Client) copyTo(ctx context.Context, w io.Writer, path string, q url.Values) error {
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

// ForceDomainMoves returns a copy of the client whose imports and PutDomain move a domain to another account even if
// that destroys its users' mailboxes. SetDomain has wire.DomainPatch.Force instead.
func (c *Client) ForceDomainMoves() *Client {
	out := *c
	out.force = true
	return &out
}

func (c *Client) forceQuery() url.Values {
	if c.force {
		return url.Values{"force": {"true"}}
	}
	return url.Values{}
}

// PutDomain adds or replaces a domain.
func (c *Client) PutDomain(ctx context.Context, d wire.Domain) (wire.Put, error) {
	return c.call[wire.Put](ctx, http.MethodPut, "/domains/"+esc(d.Name), c.forceQuery(), d)
}

// Recipients lists a domain's known recipients and their verification status. If listed is true, it returns only
// the addresses on the customer's recipient list.
func (c *Client) Recipients(ctx context.Context, domain mail.Domain, listed bool, p Page) iter.Seq2[wire.KnownRecipient, error] {
	q := p.query()
	addFlag(q, "listed", listed)
	return c.list[wire.KnownRecipient](ctx, recipientsPath(domain), q)
}

func recipientsPath(domain mail.Domain) string {
	return "/domains/" + esc(domain) + "/recipients"
}

// SetAccountFilter changes the given spam filter settings of an account and returns the effective settings. An
// empty value restores the provider's default.
func (c *Client) SetAccountFilter(ctx context.Context, login mail.Login, f wire.Filters) (wire.EffectiveFilter, error) {
	return c.call[wire.EffectiveFilter](ctx, http.MethodPatch, "/accounts/"+esc(login)+"/filter", nil, f)
}

// SetDomainFilter changes the given spam filter settings of a domain and returns the effective settings. An empty
// value restores the account's setting.
func (c *Client) SetDomainFilter(ctx context.Context, name mail.Domain, f wire.Filters) (wire.EffectiveFilter, error) {
	return c.call[wire.EffectiveFilter](ctx, http.MethodPatch, "/domains/"+esc(name)+"/filter", nil, f)
}

// AccountSelection selects accounts. An account must match all the fields that are set.
type AccountSelection struct {
	State   string // active, inactive or suspended
	Plan    string // free or paid
	Partner string // name of the partner who manages the account
	Full    bool   // the account rejects or defers mail because of its quota
	NoRoute bool   // mail for one of the account's domains has nowhere to go
}

// SelectAccounts is like [Client.Accounts], but lists only the accounts that match s.
func (c *Client) SelectAccounts(ctx context.Context, s AccountSelection, p Page) iter.Seq2[wire.Account, error] {
	q := p.query()
	add(q, "state", s.State)
	add(q, "plan", s.Plan)
	add(q, "partner", s.Partner)
	addFlag(q, "full", s.Full)
	addFlag(q, "no_route", s.NoRoute)
	return c.list[wire.Account](ctx, "/accounts", q)
}
