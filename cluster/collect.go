package cluster

import (
	"context"
	"io"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Collect keeps mail that a local program has left in a file; sent as for Send, or nil. mail.Exists:
// it was kept before.
func (n *proposer) Collect(ctx context.Context, m spool.Arrive, sent *relay.Sent, from relay.Taken, body io.Reader) (spool.Enqueued, error) {
	from.Node = n.opts.Node
	c := machine.Collect{Carry: machine.Carry{Message: m, History: history.Arrival{Helo: "localhost"}, Sent: sent}, From: from}
	if err := n.allowed(c); err != nil {
		return spool.Enqueued{}, mail.Fail(mail.Unavailable, "not all nodes support local submission yet")
	}
	return n.keep(ctx, m.Enqueue, body, func(m spool.Enqueue) any {
		c.Carry.Message.Enqueue = m
		return c
	})
}
