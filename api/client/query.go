package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Page selects a page of a list. The zero Page selects the whole list.
type Page struct {
	After string // cursor: continue after this item
	Limit int    // maximum number of items; 0 for no limit
}

func (p Page) query() url.Values {
	q := url.Values{}
	add(q, "after", p.After)
	if p.Limit > 0 {
		q.Set("limit", strconv.Itoa(p.Limit))
	}
	return q
}

func add(q url.Values, key, value string) {
	if value != "" {
		q.Set(key, value)
	}
}

func esc(s string) string { return url.PathEscape(s) }

// AuditFilter selects audit records. A record must match all the fields that are set.
type AuditFilter struct {
	Oldest bool // list the oldest record first instead of the newest
	Object string
	By     string
	Action string // matched as a prefix
}

// Audit lists the global audit log. The cursor is a record's sequence number.
func (c *Client) Audit(ctx context.Context, f AuditFilter, p Page) iter.Seq2[wire.AuditRecord, error] {
	q := p.query()
	if f.Oldest {
		q.Set("order", "oldest")
	}
	add(q, "object", f.Object)
	add(q, "by", f.By)
	add(q, "action", f.Action)
	return rows[wire.AuditRecord](ctx, c, http.MethodGet, "/audit", q, nil)
}

// AccountAudit returns a page of an account's audit log of changes and views, newest first. next is the Next field of
// the previous page, or 0 for the first page.
func (c *Client) AccountAudit(ctx context.Context, login mail.Login, next uint64, limit int) (wire.AuditPage, error) {
	q := url.Values{"limit": {strconv.Itoa(limit)}}
	if next > 0 {
		q.Set("after", strconv.FormatUint(next, 10))
	}
	return call[wire.AuditPage](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/trail", q, nil)
}
