package cluster

import (
	"context"

	"bsmtpd/account/auth/users"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// Commands about who may look at the pages, and who is logged in.

// PutPerson adds or changes somebody of the provider, or a partner.
func (n *proposer) PutPerson(ctx context.Context, c users.Put) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RemovePerson takes such a person away.
func (n *proposer) RemovePerson(ctx context.Context, c users.Remove) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// MayEnter says why nobody can begin a session: a member would have to stop at it.
func (n *proposer) MayEnter() error { return n.allowed(users.Enter{}) }

// Enter begins a session.
func (n *proposer) Enter(ctx context.Context, c users.Enter) error {
	if !n.all(c) {
		c = c.WithoutCredential()
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Leave ends sessions, and says how many.
func (n *proposer) Leave(ctx context.Context, c users.Leave) (int, error) {
	return propose[int](ctx, n, c, nil)
}

// Look lets a session see the pages of an account.
func (n *proposer) Look(ctx context.Context, c users.Look) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Open notes that somebody is about to read a message.
func (n *proposer) Open(ctx context.Context, c users.Open) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// TryFactor counts a code that is about to be looked at.
func (n *proposer) TryFactor(ctx context.Context, c users.Try) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// PutFactor gives somebody a second factor, or takes it.
func (n *proposer) PutFactor(ctx context.Context, c users.PutFactor) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// PutPasskey gives somebody another passkey.
func (n *proposer) PutPasskey(ctx context.Context, c users.PutPasskey) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RemovePasskey takes one, or all of somebody.
func (n *proposer) RemovePasskey(ctx context.Context, c users.RemovePasskey) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Bring gives an account to a partner.
func (n *proposer) Bring(ctx context.Context, c users.Bring) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Invite queues a letter with a link by which somebody can log in.
func (n *proposer) Invite(ctx context.Context, c machine.Invite, body []byte) (spool.Enqueued, error) {
	if !n.all(c) {
		c.Enter = c.Enter.WithoutCredential()
	}
	return propose[spool.Enqueued](ctx, n, c, body)
}

// Order changes an account for a price.
func (n *proposer) Order(ctx context.Context, c machine.Order, body []byte) (spool.Enqueued, error) {
	return propose[spool.Enqueued](ctx, n, c, body)
}

// ExpirePeople removes sessions that have ended. While there are older members there are none.
func (n *proposer) ExpirePeople(ctx context.Context, c users.Expire) (int, error) {
	if !n.all(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}
