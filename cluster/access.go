package cluster

import (
	"context"

	"bsmtpd/access"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// Access reads who may be reached on port 25, and the cases, as applied here.
func (n *store) Access() access.Reader { return access.Reader{R: n.db} }

// KnowsAccess reports whether all members know the commands about that.
func (n *store) KnowsAccess() bool { return n.all(access.Elapse{}) }

// ChangeAccess proposes one of them.
func (n *proposer) ChangeAccess(ctx context.Context, c access.Command) (access.Done, error) {
	return propose[access.Done](ctx, n, c, nil)
}

// Notify queues a letter that a dossier owes. mail.NotFound: it was written before.
func (n *proposer) Notify(ctx context.Context, c access.Told, letter spool.Enqueue, body []byte) error {
	_, err := propose[spool.Enqueued](ctx, n, machine.Notify{Told: c, Letter: letter}, body)
	return err
}
