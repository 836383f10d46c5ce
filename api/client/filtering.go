package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// ListFilter selects allowlist and blocklist entries. An entry must match all the fields that are set.
type ListFilter struct {
	Account, Domain string // the entries' owner; if empty, the provider or the caller's own account
	All             bool   // include the entries of all accounts
	List            string // wire.ListBlock or wire.ListAllow
	Whom            string // a sender address, domain, client IP address or network
}

func (f ListFilter) query() url.Values {
	q := url.Values{}
	add(q, "account", f.Account)
	add(q, "domain", f.Domain)
	add(q, "list", f.List)
	add(q, "whom", f.Whom)
	addFlag(q, "all", f.All)
	return q
}

// Entries lists the allowlist and blocklist entries of the provider or a customer.
func (c *Client) Entries(ctx context.Context, f ListFilter) iter.Seq2[wire.ListEntry, error] {
	return c.list[wire.ListEntry](ctx, "/lists", f.query())
}

// RemoveEntry removes the allowlist or blocklist entry whose pattern is f.Whom.
func (c *Client) RemoveEntry(ctx context.Context, f ListFilter, reason string) (wire.ListResult, error) {
	q := f.query()
	add(q, "reason", reason)
	return c.call[wire.ListResult](ctx, http.MethodDelete, "/lists", q, nil)
}

// TestFilter runs the spam filter on each message in a file as a dry run. Fields that are empty in q are taken from
// the message headers.
func (c *Client) TestFilter(ctx context.Context, file io.Reader, q FilterTestOptions) iter.Seq2[wire.FilterTestResult, error] {
	v := url.Values{}
	add(v, "to", q.To)
	add(v, "domain", q.Domain)
	add(v, "from", q.From)
	add(v, "client", q.Client)
	add(v, "helo", q.Helo)
	return c.rows[wire.FilterTestResult](ctx, http.MethodPost, "/filter/trials", v, file)
}

// FilterTestOptions is the envelope and SMTP client for a filter dry run. Domain is a customer domain to use instead of
// To, and Client is an IP address.
type FilterTestOptions struct{ To, Domain, From, Client, Helo string }

// TrainOptions holds the parameters for training the spam classifier.
type TrainOptions struct {
	As      string     // wire.Spam or wire.Ham
	Account mail.Login // the account to train; if empty, all accounts or the caller's own
	Back    bool       // undo earlier training
}

func (l TrainOptions) query() url.Values {
	q := url.Values{"as": {l.As}}
	add(q, "account", l.Account)
	addFlag(q, "back", l.Back)
	return q
}

// TrainFilter trains the spam classifier on the messages in a file. name identifies the file in error messages and
// the audit log.
func (c *Client) TrainFilter(ctx context.Context, file io.Reader, name string, l TrainOptions, onProgress func(wire.Progress)) (wire.Progress, error) {
	q := l.query()
	add(q, "name", name)
	return c.callWithProgress(ctx, "/filter/lessons", q, file, onProgress)
}

// TrainMessage trains the spam classifier on the stored message with the given queue ID, which may be in any queue.
func (c *Client) TrainMessage(ctx context.Context, id string, l TrainOptions) error {
	return c.exec(ctx, http.MethodPost, "/messages/"+esc(id)+"/lesson", l.query(), nil)
}

// ImportEntries imports allowlist and blocklist entries from a file. f supplies the default owner and list, and
// e.Reason the default reason. e.Sure (force) and e.DryRun work as for PutEntry.
func (c *Client) ImportEntries(ctx context.Context, file io.Reader, name string, f ListFilter, e wire.ListPut, onProgress func(wire.Progress)) (wire.Progress, error) {
	q := f.query()
	add(q, "name", name)
	add(q, "reason", e.Reason)
	set(q, "dry_run", e.DryRun)
	set(q, "sure", e.Sure)
	return c.callWithProgress(ctx, "/import/lists", q, file, onProgress)
}

// ExportEntries writes the matching allowlist and blocklist entries to w as CSV.
func (c *Client) ExportEntries(ctx context.Context, w io.Writer, f ListFilter) error {
	return c.copyTo(ctx, w, "/export/lists", f.query())
}
