package cluster

import (
	"context"

	"bsmtpd/account/port25"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// Access reads who may be reached on port 25, and the cases, as applied here.
func (n *store) Access() port25.Reader { return port25.Reader{R: n.db} }

// KnowsAccess reports whether all members know the commands about that.
func (n *store) KnowsAccess() bool { return n.all(port25.Elapse{}) }

// ChangeAccess proposes one of them.
func (n *proposer) ChangeAccess(ctx context.Context, c port25.Command) (port25.Done, error) {
	return propose[port25.Done](ctx, n, c, nil)
}

// Notify queues a letter that a dossier owes. mail.NotFound: it was written before.
func (n *proposer) Notify(ctx context.Context, c port25.Told, letter spool.Enqueue, body []byte) error {
	_, err := propose[spool.Enqueued](ctx, n, machine.Notify{Told: c, Letter: letter}, body)
	return err
}
