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

// Page says which stretch of a list is wanted. The zero Page is all of it.
type Page struct {
	After string // the cursor: what comes after this row
	Limit int    // at most so many rows; 0: all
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

// AuditFilter chooses audit records. Fields that are given must all match.
type AuditFilter struct {
	Oldest bool // the oldest first; else the newest
	Object string
	By     string
	Action string // how it begins
}

// Audit gives who changed what; the cursor is a record's number.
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

// Trail gives what was done or looked at about an account; next is that of the answer before, 0 at first.
func (c *Client) Trail(ctx context.Context, login mail.Login, next uint64, limit int) (wire.Trail, error) {
	q := url.Values{"limit": {strconv.Itoa(limit)}}
	if next > 0 {
		q.Set("after", strconv.FormatUint(next, 10))
	}
	return call[wire.Trail](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/trail", q, nil)
}
