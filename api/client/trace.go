package client

import (
	"context"
	"iter"
	"net/http"

	"bsmtpd/api/wire"
)

// Trace gives the lines of SMTP sessions as they are said.
func (c *Client) Trace(ctx context.Context, q wire.TraceQuery) iter.Seq2[wire.TraceLine, error] {
	return rows[wire.TraceLine](ctx, c, http.MethodGet, "/trace", q.Values(), nil)
}
