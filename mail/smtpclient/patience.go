package smtpclient

import (
	"context"
	"time"
)

// Hasty is the least time for an answer to a connection: a system that hears nothing asks again
// after one second, and once more after three.
const Hasty = 3200 * time.Millisecond

// patience bounds one look-up or one connection.
func (c *Client) patience(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, c.ConnectTimeout)
	if c.Rushed == nil {
		return ctx, cancel
	}
	began := time.Now()
	stop := context.AfterFunc(c.Rushed, func() {
		time.AfterFunc(Hasty-time.Since(began), cancel)
	})
	return ctx, func() { stop(); cancel() }
}
