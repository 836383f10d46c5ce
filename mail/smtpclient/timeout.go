package smtpclient

import (
	"context"
	"time"
)

// MinConnectTimeout is the least time for an answer to a connection: a system that hears nothing asks again
// after one second, and once more after three.
const MinConnectTimeout = 3200 * time.Millisecond

// withConnectTimeout bounds one look-up or one connection.
func (c *Client) withConnectTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, c.ConnectTimeout)
	if c.Congested == nil {
		return ctx, cancel
	}
	start := time.Now()
	stop := context.AfterFunc(c.Congested, func() {
		time.AfterFunc(MinConnectTimeout-time.Since(start), cancel)
	})
	return ctx, func() { stop(); cancel() }
}
