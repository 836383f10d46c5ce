package client

import (
	"context"
	"io"
	"net/url"
)

// ExportPort25 writes the IP addresses for which port 25 is open to w. format is "list", "nft" or "json". table is
// the nftables table, or empty for the default.
func (c *Client) ExportPort25(ctx context.Context, w io.Writer, format, table string) error {
	q := url.Values{}
	add(q, "format", format)
	add(q, "table", table)
	return c.copyTo(ctx, w, "/access/export", q)
}
