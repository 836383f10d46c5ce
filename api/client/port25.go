package client

import (
	"context"
	"io"
	"net/url"
)

// ExportAccess writes the open addresses. table is that of nftables; empty: the usual one.
func (c *Client) ExportAccess(ctx context.Context, w io.Writer, format, table string) error {
	q := url.Values{}
	add(q, "format", format)
	add(q, "table", table)
	return c.copyTo(ctx, w, "/access/export", q)
}
