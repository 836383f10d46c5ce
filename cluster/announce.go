package cluster

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Commands about addresses from which customers will get their mail.

// MayAnnounce says why nothing can be announced: a member would have to stop at it.
func (n *proposer) MayAnnounce() error { return n.allowed(directory.Announce{}) }

// Announce begins to tell customers of addresses.
func (n *proposer) Announce(ctx context.Context, c directory.Announce) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Withdraw ends that for an address.
func (n *proposer) Withdraw(ctx context.Context, c directory.Withdraw) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Inform tells the next customer. mail.NotFound: he was told, or need not be any more.
func (n *proposer) Inform(ctx context.Context, c directory.Inform, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	all := machine.Inform{Step: c, Letter: letter}
	if !n.all(all) {
		return spool.Enqueued{}, mail.Fail(mail.NotFound, "an older member does not support announcements")
	}
	return propose[spool.Enqueued](ctx, n, all, body)
}

// ExpireAnnounced removes announcements whose day is long past. While there are older members they stay.
func (n *proposer) ExpireAnnounced(ctx context.Context) (int, error) {
	c := directory.ExpireAnnounced{}
	if !n.all(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}
