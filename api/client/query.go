package client

import (
	"context"
	"fmt"
	"iter"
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
		set(q, "limit", p.Limit)
	}
	return q
}

// set sets a query parameter to the default format of value.
func set(q url.Values, key string, value any) { q.Set(key, fmt.Sprint(value)) }

// add sets a query parameter unless its value is empty.
func add[S ~string](q url.Values, key string, value S) {
	if value != "" {
		q.Set(key, string(value))
	}
}

// addFlag sets a Boolean query parameter if it is true.
func addFlag(q url.Values, key string, value bool) {
	if value {
		q.Set(key, "true")
	}
}

// esc escapes a path segment.
func esc[S ~string](s S) string { return url.PathEscape(string(s)) }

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
	return c.list[wire.AuditRecord](ctx, "/audit", q)
}

// AccountAudit returns a page of an account's audit log of changes and views, newest first. next is the Next field of
// the previous page, or 0 for the first page.
func (c *Client) AccountAudit(ctx context.Context, login mail.Login, next uint64, limit int) (wire.AuditPage, error) {
	q := url.Values{"limit": {strconv.Itoa(limit)}}
	if next > 0 {
		q.Set("after", strconv.FormatUint(next, 10))
	}
	return c.get[wire.AuditPage](ctx, "/accounts/"+esc(login)+"/trail", q)
}
