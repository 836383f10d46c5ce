package cluster

import (
	"context"
	"io"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// StoreMessage stores new mail. It reads exactly m.Mail.Enqueue.Size bytes of body, and returns when the outcome is
// committed and applied.
//
// rescreen is called to replace m.Rules if a new rule is committed ahead of the message. It is nil for mail that is
// exempt from rules and mirrors.
func (n *proposer) StoreMessage(ctx context.Context, m intake.Message, body io.Reader, rescreen Screen) (spool.Enqueued, error) {
	if m.Pickup != nil {
		m.Pickup.Node = n.opts.Node
	}
	c := machine.Mirrored{
		Carry:  machine.Carry{Message: m.Mail, History: m.History, Sent: m.Sent},
		From:   m.Pickup,
		Copies: m.MirrorCopies,
	}
	if rescreen == nil || !n.Screens() {
		return n.storeUnscreened(ctx, c, m.Rules.Marks, body)
	}
	retry := false
	screen := func() (rulebook.Screening, error) {
		if retry {
			return rescreen()
		}
		retry = true
		return m.Rules, nil
	}
	return n.withBody(ctx, m.Mail.Enqueue, body, func(e spool.Enqueue, beside []byte) (spool.Enqueued, error) {
		c.Carry.Message.Enqueue = e
		return proposeScreened[spool.Enqueued](ctx, n, c, beside, screen)
	})
}

// storeUnscreened proposes the simplest command from before protocol version 14 that has all parts of the message.
// If a member does not support that command, the message is deferred before its body, which may be large, is read.
func (n *proposer) storeUnscreened(ctx context.Context, c machine.Mirrored, marks []rulebook.Mark, body io.Reader) (spool.Enqueued, error) {
	var command func() any
	var kind mail.Kind
	var unsupported string
	switch {
	case len(marks) > 0:
		command = func() any { return machine.Ruled{Message: c, Marks: marks} }
		kind, unsupported = mail.Limit, "system maintenance in progress; try again later"
	case len(c.Copies) > 0:
		command = func() any { return c }
		kind, unsupported = mail.Unavailable, "system maintenance in progress; try again later"
	case c.From != nil:
		c.Carry.History.By = "" // this command does not record the submitting account in the history
		command = func() any { return machine.Collect{Carry: c.Carry, From: *c.From} }
		kind, unsupported = mail.Unavailable, "not all nodes support local submission yet"
	case c.Carry.Sent != nil:
		command = func() any { return c.Carry }
		kind, unsupported = mail.Limit, "outbound mail is unavailable during a system upgrade; try again later"
	default:
		return n.storeInbound(ctx, c.Carry.Message, c.Carry.History, body)
	}
	if n.allowed(command()) != nil {
		return spool.Enqueued{}, mail.Fail(kind, unsupported)
	}
	return n.keep(ctx, c.Carry.Message.Enqueue, body, func(e spool.Enqueue) any {
		c.Carry.Message.Enqueue = e
		return command()
	})
}

// storeInbound stores a message that has none of the optional parts. While a member does not support the filter, the
// message is queued as if it had not been filtered.
func (n *proposer) storeInbound(ctx context.Context, m spool.Arrive, seen history.Arrival, body io.Reader) (spool.Enqueued, error) {
	c := machine.Arrive{Message: m, History: seen}
	counted := n.all(machine.Carry{})
	if !counted && slices.ContainsFunc(m.Copies, func(c spool.Copy) bool { return c.Sender != nil }) {
		return spool.Enqueued{}, mail.Fail(mail.Limit, "forwarding is unavailable during a system upgrade; try again later")
	}
	if !counted && !n.all(c) {
		plain, answer := c.Plain()
		out, err := n.Enqueue(ctx, plain, body)
		if err != nil {
			return out, err
		}
		return answer(out), nil
	}
	return n.keep(ctx, c.Message.Enqueue, body, func(m spool.Enqueue) any {
		c.Message.Enqueue = m
		if counted {
			return machine.Carry{Message: c.Message, History: c.History}
		}
		return c
	})
}
