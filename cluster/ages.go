package cluster

import (
	"context"

	"bsmtpd/spool"
)

// SetAges says how long the mail of a domain waits.
func (n *proposer) SetAges(ctx context.Context, c spool.SetAges) error { return n.plainly(ctx, c) }

// Age tells of late mail of customers and returns what is too old. While there are older members all of it waits.
func (n *proposer) Age(ctx context.Context, c spool.Age) (spool.Aged, error) {
	if !n.all(c) {
		return spool.Aged{}, nil
	}
	return propose[spool.Aged](ctx, n, c, nil)
}
