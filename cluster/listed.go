package cluster

import (
	"context"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// NoteLists notes which block lists have a customer's server, and tells him the first time.
// mail.NotFound: it is known.
func (n *proposer) NoteLists(ctx context.Context, c relay.NoteLists, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	all := machine.Listed{Note: c, Letter: letter}
	if !n.all(all) {
		return spool.Enqueued{}, mail.Fail(mail.NotFound, "an older member does not support registered servers")
	}
	return propose[spool.Enqueued](ctx, n, all, body)
}

// NotePublished notes whether a domain's record lets this server send, and tells the customer the
// first time that it does not. mail.NotFound: it is known.
func (n *proposer) NotePublished(ctx context.Context, c relay.NotePublished, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	all := machine.Unpublished{Note: c, Letter: letter}
	if !n.all(all) {
		return spool.Enqueued{}, mail.Fail(mail.NotFound, "an older member does not support SPF notifications")
	}
	return propose[spool.Enqueued](ctx, n, all, body)
}
