package cluster

import (
	"context"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Most commands are proposed through package command. A command has a method of its own only if it needs more,
// such as a body, a retry or a fallback for older members. Each method returns after the command was committed
// and applied on this node.

// ProposeCommand implements command.Proposer.
func (n *proposer) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	return propose[any](ctx, n, req.Command(), nil)
}

// Claim asks for a queue to push.
func (n *proposer) Claim(ctx context.Context, c spool.Claim) (spool.ClaimResult, error) {
	c.Ends = c.Queue.IsOut() && n.all(spool.Claim{Ends: true})
	return propose[spool.ClaimResult](ctx, n, c, nil)
}

// Settle reports results of a push session.
func (n *proposer) Settle(ctx context.Context, c spool.Settle) (spool.Settled, error) {
	if !n.all(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if !n.all(c) {
		c.Tried = 0
	}
	if returns(c.Results) && n.all(spool.Return{}) {
		return propose[spool.Settled](ctx, n, spool.Return(c), nil)
	}
	return propose[spool.Settled](ctx, n, c, nil)
}

// returns reports whether mail goes back to its sender.
func returns(results []spool.Result) bool {
	for i := range results {
		for _, to := range results[i].To {
			if to.Fate == spool.Failed {
				return true
			}
		}
	}
	return false
}

// Finish ends a push session.
func (n *proposer) Finish(ctx context.Context, c spool.Finish) (spool.Finished, error) {
	if !n.all(c) {
		c.Results = spool.WithoutGrace(c.Results)
	}
	if len(c.Results) == 0 || !n.all(c) {
		c.Tried = 0
	}
	if returns(c.Results) && n.all(spool.Return{}) {
		settled, err := n.Settle(ctx, spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results, Tried: c.Tried})
		if err != nil {
			return spool.Finished{}, err
		}
		c.Results, c.Tried = nil, 0
		done, err := propose[spool.Finished](ctx, n, c, nil)
		done.Settled = settled
		return done, err
	}
	return propose[spool.Finished](ctx, n, c, nil)
}

// Blame notes what a session learned of a queue's server. While there are older members it
// is not noted.
func (n *proposer) Blame(ctx context.Context, c spool.Blame) error {
	if !n.all(c) {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Tell queues a letter about queues whose server takes nothing.
func (n *proposer) Tell(ctx context.Context, c spool.Tell, body []byte) (spool.Enqueued, error) {
	return propose[spool.Enqueued](ctx, n, c, body)
}

// Overdue tells senders that their mail is late. While there are older members they hear only
// when it fails.
func (n *proposer) Overdue(ctx context.Context, c spool.Overdue) (told int, err error) {
	if !n.all(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// Digest queues a letter that tells an account what is in its quarantine. While there are older
// members nobody is told.
func (n *proposer) Digest(ctx context.Context, c spool.Digest, body []byte) (spool.Enqueued, error) {
	if !n.all(c) {
		return spool.Enqueued{}, mail.Fail(mail.NotFound, "an older member does not support the quarantine")
	}
	return propose[spool.Enqueued](ctx, n, c, body)
}

// Warn tells a customer that his quota fills up. While there are older members nobody is told.
func (n *proposer) Warn(ctx context.Context, c machine.Warn, body []byte) (spool.Enqueued, error) {
	if !n.all(c) {
		return spool.Enqueued{}, quota.NotNews(c.Login, c.Mark)
	}
	return propose[spool.Enqueued](ctx, n, c, body)
}

// Trigger makes a queue due at once.
func (n *proposer) Trigger(ctx context.Context, c spool.Trigger) (spool.Triggered, error) {
	return propose[spool.Triggered](ctx, n, c, nil)
}

// Ask makes a queue due for a customer who asks for his mail. While there are older members he may
// have it tried as often as he likes.
func (n *proposer) Ask(ctx context.Context, c spool.Ask) (spool.Asked, error) {
	if !n.all(c) {
		t, err := n.Trigger(ctx, spool.Trigger{Queue: c.Queue, Cause: c.Cause})
		return spool.Asked{Messages: t.Messages, Denial: t.Denial}, err
	}
	return propose[spool.Asked](ctx, n, c, nil)
}

// TakeOver asks for a queue to push over a connection that its customer has made.
func (n *proposer) TakeOver(ctx context.Context, c spool.TakeOver) (spool.ClaimResult, error) {
	return propose[spool.ClaimResult](ctx, n, c, nil)
}

// Sweep looks at one stretch of all queues.
func (n *proposer) Sweep(ctx context.Context, c spool.Sweep) (spool.Swept, error) {
	return propose[spool.Swept](ctx, n, c, nil)
}

// Expire does what the passing of time asks for. While there are older members, mail in a queue that is held goes back
// like any other.
func (n *proposer) Expire(ctx context.Context, c spool.Expire) (spool.Expired, error) {
	if e := (spool.Elapse{Limit: c.Limit}); n.all(e) {
		return propose[spool.Expired](ctx, n, e, nil)
	}
	if !n.all(c) {
		c = spool.Expire{Limit: c.Limit}
	}
	return propose[spool.Expired](ctx, n, c, nil)
}

// Bounds of waiting for push sessions to end for an operator's change.
const (
	busyPause = 20 * time.Millisecond
	busyWait  = 30 * time.Second
)

// Act does an operator's action. Messages that a session may have on the wire are
// waited for: the session is asked to end, then the action is proposed again.
func (n *proposer) Act(ctx context.Context, c spool.Act) (spool.Acted, error) {
	ctx, cancel := context.WithTimeout(ctx, busyWait)
	defer cancel()
	var total spool.Acted
	for {
		acted, err := n.act(ctx, c)
		if err != nil {
			return total, err
		}
		total.Done += acted.Done
		total.Missing += acted.Missing
		total.Refused = append(total.Refused, acted.Refused...)
		if len(acted.Busy) == 0 {
			return total, nil
		}
		if host.Sleep(ctx, busyPause) != nil {
			total.Busy = acted.Busy
			return total, mail.Fail(mail.Conflict, "the queue is still being delivered; try again, or hold the queue first")
		}
		c.Items = acted.Busy
	}
}

func (n *proposer) act(ctx context.Context, c spool.Act) (spool.Acted, error) {
	if (c.Action == spool.ActRemove || c.Action == spool.ActBounce) && n.all(spool.TakeOut{}) {
		return propose[spool.Acted](ctx, n, spool.TakeOut(c), nil)
	}
	if c.Action == spool.ActRelease && n.all(spool.Release{}) {
		return propose[spool.Acted](ctx, n, spool.Release(c), nil)
	}
	return propose[spool.Acted](ctx, n, c, nil)
}

// LetOut releases messages from quarantines. The command has no marker for command.Propose, because callers
// must go through the wrapper that adds rule holds and mirror copies.
func (n *proposer) LetOut(ctx context.Context, c spool.LetOut) (spool.Acted, error) {
	return propose[spool.Acted](ctx, n, c, nil)
}

// SendsOn reports whether all members know SendOn.
func (n *proposer) SendsOn() bool { return n.all(machine.SendOn{}) }

// SendOn releases a recipient's mail from a quarantine to where it is forwarded.
func (n *proposer) SendOn(ctx context.Context, c spool.SendOn, h history.Arrival) (spool.Enqueued, error) {
	return propose[spool.Enqueued](ctx, n, machine.SendOn{Release: c, History: h}, nil)
}

// HoldQueue holds a whole queue, or lifts that.
func (n *proposer) HoldQueue(ctx context.Context, c spool.HoldQueue) error {
	c.Ends = n.all(spool.HoldQueue{Ends: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Suspend stops delivery by a rule, or resumes it.
func (n *proposer) Suspend(ctx context.Context, c spool.Suspend) error {
	c.Ends = n.all(spool.Suspend{Ends: true})
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Waive drops an owed bounce that nobody can be told.
func (n *proposer) Waive(ctx context.Context, c spool.Waive) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Login applies a login event, by the older rules while a member knows no others.
func (n *proposer) Login(ctx context.Context, e directory.Event) (directory.Seen, error) {
	if timed := e.Timed(); n.all(timed) {
		return propose[directory.Seen](ctx, n, timed, nil)
	}
	return propose[directory.Seen](ctx, n, e, nil)
}

// PutAccounts adds or replaces accounts.
func (n *proposer) PutAccounts(ctx context.Context, c directory.PutAccounts) ([]directory.Put, error) {
	return propose[[]directory.Put](ctx, n, c, nil)
}

// PutDomains adds or replaces domains.
func (n *proposer) PutDomains(ctx context.Context, c directory.PutDomains) ([]directory.Put, error) {
	return propose[[]directory.Put](ctx, n, c, nil)
}

// PutPolicy changes what a customer wants of the filter.
func (n *proposer) PutPolicy(ctx context.Context, c policy.Put) (policy.Changed, error) {
	return propose[policy.Changed](ctx, n, c, nil)
}

// RemoveAccount removes an account that holds no mail and no domains. While there are older members
// its usage leaves with it.
func (n *proposer) RemoveAccount(ctx context.Context, c directory.RemoveAccount) error {
	c.KeepsUsage = true
	c.KeepsUsage = n.all(c)
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RemoveDomain removes a domain.
func (n *proposer) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// PutLists adds, changes and removes entries about whom somebody blocks or allows.
func (n *proposer) PutLists(ctx context.Context, c lists.Put) ([]lists.Done, error) {
	return propose[[]lists.Done](ctx, n, c, nil)
}

// ChangeRecipients changes a customer's list of recipients, or what is known of them.
func (n *proposer) ChangeRecipients(ctx context.Context, c learned.Change) (learned.Changed, error) {
	return propose[learned.Changed](ctx, n, c, nil)
}

// Note writes refused attempts into the history. While there are older members nobody does.
func (n *proposer) Note(ctx context.Context, c history.Note) error {
	if !n.all(c) {
		c = c.Received()
	}
	if len(c.Attempts) == 0 || !n.all(c) {
		return nil
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// ExpireRelay deletes what is kept of customers' outgoing mail and past its life. While there are older
// members it stays.
func (n *proposer) ExpireRelay(ctx context.Context, c relay.Expire) (int, error) {
	if !n.all(c) {
		return 0, nil
	}
	return propose[int](ctx, n, c, nil)
}

// PutServer registers a server of a customer, which may send to the world.
func (n *proposer) PutServer(ctx context.Context, c relay.PutServer) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RemoveServer takes that right.
func (n *proposer) RemoveServer(ctx context.Context, c relay.RemoveServer) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// PutSecrets sets by what customers sign in.
func (n *proposer) PutSecrets(ctx context.Context, c credentials.Put) ([]credentials.Done, error) {
	return propose[[]credentials.Done](ctx, n, c, nil)
}

// RemoveSecret takes a secret away.
func (n *proposer) RemoveSecret(ctx context.Context, c credentials.Remove) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// SetStatus says how far a customer's server is trusted.
func (n *proposer) SetStatus(ctx context.Context, c relay.SetStatus) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Accuse queues a letter about a server that is trusted less.
func (n *proposer) Accuse(ctx context.Context, c machine.Accuse, body []byte) (spool.Enqueued, error) {
	return propose[spool.Enqueued](ctx, n, c, body)
}

// PutForward sends mail for an address of a customer on to other places.
func (n *proposer) PutForward(ctx context.Context, c relay.PutForward) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// RemoveForward ends that.
func (n *proposer) RemoveForward(ctx context.Context, c relay.RemoveForward) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// Found makes a cluster of this node: its authority and first member.
func (n *proposer) Found(ctx context.Context, c membership.Found) error {
	if err := c.Check(); err != nil {
		return err
	}
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}

// PutDKIM gives a domain a new key that signs its mail, and says under which selector.
func (n *proposer) PutDKIM(ctx context.Context, c relay.PutDKIM) (string, error) {
	return propose[string](ctx, n, c, nil)
}

// ChangeDKIM lets a key sign, or removes it.
func (n *proposer) ChangeDKIM(ctx context.Context, c relay.ChangeDKIM) error {
	_, err := propose[machine.None](ctx, n, c, nil)
	return err
}
