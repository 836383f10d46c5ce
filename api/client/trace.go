package client

import (
	"context"
	"iter"

	"bsmtpd/api/wire"
)

// Trace streams the commands and replies of matching SMTP sessions as they occur.
func (c *Client) Trace(ctx context.Context, q wire.TraceQuery) iter.Seq2[wire.TraceLine, error] {
	return c.list[wire.TraceLine](ctx, "/trace", q.Values())
}
