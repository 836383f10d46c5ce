package client

import (
	"context"
	"iter"
	"net/http"

	"bsmtpd/api/wire"
)

// Trace streams the commands and replies of matching SMTP sessions as they occur.
func (c *Client) Trace(ctx context.Context, q wire.TraceQuery) iter.Seq2[wire.TraceLine, error] {
	return rows[wire.TraceLine](ctx, c, http.MethodGet, "/trace", q.Values(), nil)
}
