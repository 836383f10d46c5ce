package client

import (
	"context"
	"io"
	"net/url"

	"bsmtpd/api/wire"
)

// Waiting returns a sorted page of statistics on queued mail, grouped by queue, sender domain or client.
func (c *Client) Waiting(ctx context.Context, v wire.QueuesView) (wire.QueuesPage, error) {
	q := Page{After: v.After, Limit: v.Limit}.query()
	for name, value := range map[string]string{"by": v.By, "name": v.Name, "why": v.Why, "older": v.Older, "words": v.Words, "sort": v.Sort} {
		add(q, name, value)
	}
	return c.get[wire.QueuesPage](ctx, "/waiting", q)
}

// QuickOverview is like Overview, but does not wait until a large queue has been counted by age; see
// [wire.Overview.AgesPending].
func (c *Client) QuickOverview(ctx context.Context) (wire.Overview, error) {
	return c.get[wire.Overview](ctx, "/overview", url.Values{"quick": {"true"}})
}

// Text writes the decoded text and the attachment names of a message to w.
func (c *Client) Text(ctx context.Context, w io.Writer, id string) error {
	return c.copyTo(ctx, w, "/messages/"+esc(id)+"/body", url.Values{"plain": {"true"}})
}
