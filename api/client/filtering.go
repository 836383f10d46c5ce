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

// ListFilter chooses entries of the lists. Fields that are given must all match.
type ListFilter struct {
	Account, Domain string // whose; empty: the provider's, or those of the caller's own account
	All             bool   // those of all accounts, too
	List            string // wire.ListBlock or wire.ListAllow
	Whom            string // about whom
}

func (f ListFilter) query() url.Values {
	q := url.Values{}
	add(q, "account", f.Account)
	add(q, "domain", f.Domain)
	add(q, "list", f.List)
	add(q, "whom", f.Whom)
	if f.All {
		q.Set("all", "true")
	}
	return q
}

// Entries gives whom the provider or a customer blocks or allows.
func (c *Client) Entries(ctx context.Context, f ListFilter) iter.Seq2[wire.ListEntry, error] {
	return rows[wire.ListEntry](ctx, c, http.MethodGet, "/lists", f.query(), nil)
}

// RemoveEntry removes the one entry about f.Whom.
func (c *Client) RemoveEntry(ctx context.Context, f ListFilter, reason string) (wire.ListDone, error) {
	q := f.query()
	add(q, "reason", reason)
	return call[wire.ListDone](ctx, c, http.MethodDelete, "/lists", q, nil)
}

// TryFilter says what the filter would make of each message in a file. q leaves out what the
// messages' headers tell.
func (c *Client) TryFilter(ctx context.Context, file io.Reader, q FilterTry) iter.Seq2[wire.FilterTrial, error] {
	v := url.Values{}
	add(v, "to", q.To)
	add(v, "domain", q.Domain)
	add(v, "from", q.From)
	add(v, "client", q.Client)
	add(v, "helo", q.Helo)
	return rows[wire.FilterTrial](ctx, c, http.MethodPost, "/filter/trials", v, file)
}

// FilterTry says how a message would come.
type FilterTry struct{ To, Domain, From, Client, Helo string }

// Lesson says what the filter is taught, and for whom.
type Lesson struct {
	As      string     // wire.Spam or wire.Ham
	Account mail.Login // empty: for everybody's mail, or the caller's own
	Back    bool       // take it back
}

func (l Lesson) query() url.Values {
	q := url.Values{"as": {l.As}}
	add(q, "account", string(l.Account))
	if l.Back {
		q.Set("back", "true")
	}
	return q
}

// TeachFilter teaches the filter the messages in a file.
func (c *Client) TeachFilter(ctx context.Context, file io.Reader, name string, l Lesson, onProgress func(wire.Progress)) (wire.Progress, error) {
	q := l.query()
	add(q, "name", name)
	return callWithProgress(ctx, c, "/filter/lessons", q, file, onProgress)
}

// TeachMessage teaches it a message that waits here, in whatever queue.
func (c *Client) TeachMessage(ctx context.Context, id string, l Lesson) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/messages/"+esc(id)+"/lesson", l.query(), nil)
	return err
}

// ImportEntries adds the entries of a file. f says whose they are and what a line does that does
// not say it, and e.Reason why; e.Sure and e.DryRun are as for PutEntry.
func (c *Client) ImportEntries(ctx context.Context, file io.Reader, name string, f ListFilter, e wire.ListPut, onProgress func(wire.Progress)) (wire.Progress, error) {
	q := f.query()
	add(q, "name", name)
	add(q, "reason", e.Reason)
	q.Set("dry_run", strconv.FormatBool(e.DryRun))
	q.Set("sure", strconv.FormatBool(e.Sure))
	return callWithProgress(ctx, c, "/import/lists", q, file, onProgress)
}

// ExportEntries writes entries to w in CSV.
func (c *Client) ExportEntries(ctx context.Context, w io.Writer, f ListFilter) error {
	return c.copyTo(ctx, w, "/export/lists", f.query())
}
