package client

import (
	"context"
	"io"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
)

// Waiting gives queues, or the domains that waiting mail is from, sorted.
func (c *Client) Waiting(ctx context.Context, v wire.QueuesView) (wire.QueuesPage, error) {
	q := Page{After: v.After, Limit: v.Limit}.query()
	for name, value := range map[string]string{"by": v.By, "name": v.Name, "why": v.Why, "older": v.Older, "words": v.Words, "sort": v.Sort} {
		add(q, name, value)
	}
	return call[wire.QueuesPage](ctx, c, http.MethodGet, "/waiting", q, nil)
}

// Text writes a message's text to w as people read it.
func (c *Client) Text(ctx context.Context, w io.Writer, id string) error {
	return c.copyTo(ctx, w, "/messages/"+esc(id)+"/body", url.Values{"plain": {"true"}})
}
