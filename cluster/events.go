package cluster

import (
	"cmp"
	"context"

	"bsmtpd/account/events"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Events reads accounts' feeds and webhooks, as applied here.
func (n *store) Events() events.Reader { return events.Reader{R: n.db} }

// MayFeed says why no events are written and no webhooks called: they are paused, or a member knows none.
func (n *store) MayFeed() error {
	all, _, err := n.Events().All()
	if err == nil && all.Paused {
		err = mail.Fail(mail.Conflict, "the provider has paused all events and webhooks; an operator can resume them with: bsmtpd events --all --resume")
	}
	return cmp.Or(err, n.allowed(events.Report{}))
}

// ChangeEvents proposes a command about them.
func (n *proposer) ChangeEvents(ctx context.Context, c events.Command) (events.Done, error) {
	return propose[events.Done](ctx, n, c, nil)
}

// HookEnded queues the letter about a webhook that gets no calls any more. mail.NotFound: it was written before.
func (n *proposer) HookEnded(ctx context.Context, c events.Told, letter spool.Enqueue, body []byte) error {
	_, err := propose[spool.Enqueued](ctx, n, machine.HookEnded{Told: c, Letter: letter}, body)
	return err
}
