package client

import (
	"context"
	"iter"
	"net/http"

	"bsmtpd/api/wire"
)

// Live tells what the nodes do now.
func (c *Client) Live(ctx context.Context) (wire.Live, error) {
	return call[wire.Live](ctx, c, http.MethodGet, "/live", nil, nil)
}

// Trace gives the lines of SMTP sessions as they are said.
func (c *Client) Trace(ctx context.Context, q wire.TraceQuery) iter.Seq2[wire.TraceLine, error] {
	return rows[wire.TraceLine](ctx, c, http.MethodGet, "/trace", q.Values(), nil)
}
