package smtpclient

import (
	"context"
	"time"
)

// MinConnectTimeout is the shortest connect timeout. It covers the SYN retransmissions after one and three seconds.
const MinConnectTimeout = 3200 * time.Millisecond

// withConnectTimeout returns the context for one DNS lookup or dial. Its timeout shrinks to MinConnectTimeout once
// c.Congested is done.
func (c *Client) withConnectTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, c.ConnectTimeout)
	if c.Congested == nil {
		return ctx, cancel
	}
	slow := time.AfterFunc(MinConnectTimeout, func() { // most attempts end sooner
		select {
		case <-c.Congested.Done():
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		slow.Stop()
		cancel()
	}
}
