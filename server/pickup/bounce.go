package pickup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// maxBouncesPerHour is how many notifications go out in an hour: a program that sends spam, and may not,
// would fill somebody's mailbox. The log has them all.
const maxBouncesPerHour = 20

// bounce tells the sender of a file's mail that nobody takes it. Programs mostly send as a user of
// this machine, whose mail the postmaster gets. So does he if there is no way to the sender. An error
// is one of the node: it is tried again.
func (c *Collector) bounce(ctx context.Context, name string, owner *host.OwnedFile, env maildrop.Envelope, data []byte, reason string) error {
	if time.Since(c.bounceWindow) >= time.Hour {
		c.bounceWindow, c.bounces = time.Now(), 0
	}
	bounceName := "notice-" + name
	if c.bounces >= maxBouncesPerHour || env.NotifyNever || len(bounceName) > maxNameBytes {
		return nil
	}
	s := &submission{Collector: c, cfg: c.config.Load(), owner: owner, name: name}
	postmaster := cmp.Or(c.deps.Postmaster(), mail.Address("postmaster@"+c.deps.Hostname))
	from, err := s.sender(&env)
	if err != nil {
		from = postmaster
	}
	if from == "" { // it was a notification itself
		return nil
	}
	to, queue, err := s.queueOf(ctx, string(from))
	if err != nil && from != postmaster {
		to, queue, err = s.queueOf(ctx, string(postmaster))
	}
	if mail.KindOf(err) == mail.Unavailable || ctx.Err() != nil { // the postmaster's home could not be made now
		return &mail.Error{Kind: mail.Unavailable, Err: cmp.Or(err, ctx.Err())}
	}
	if err != nil {
		return nil // refuse tells the log
	}
	body, _ := normalizeMessage(data, c.deps.IsForgedHeader)
	dsn, err := c.deps.ComposeBounce(c.newDSN(from, env.To, reason, body), bytes.NewReader(body))
	if err != nil {
		return nil
	}
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}}, Size: int64(len(dsn))}}
	m.Enqueue.Envelope.UTF8, m.Enqueue.Envelope.EightBit = to.NeedsUTF8(), true
	_, err = c.enqueue(ctx, bounceName, m, nil, dsn)
	switch {
	case err == nil:
		c.removed = nil
		c.bounces++
	case mail.KindOf(err) == mail.Exists:
	case mail.KindOf(err) == mail.Unavailable, mail.KindOf(err) == mail.LowSpace, ctx.Err() != nil:
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	default:
		c.deps.Log.Warn("cannot send a bounce for a rejected local submission", "file", name, "to", string(to), "error", err)
	}
	c.unsynced = append(c.unsynced, bounceName)
	return nil
}

// newDSN is what the sender hears.
func (c *Collector) newDSN(from mail.Address, to []string, reason string, body []byte) spool.PendingDSN {
	now := mail.At(time.Now())
	dsn := spool.PendingDSN{From: from, Arrived: now, Created: now, Size: int64(len(body)), EightBit: true}
	for _, addr := range to {
		a, err := (&submission{Collector: c}).parseAddress(addr)
		if err != nil {
			a = mail.Address(addr)
		}
		dsn.To = append(dsn.To, spool.DSNRecipient{Address: a, Action: spool.NotifyFailed, Reply: mail.Reply{Text: reason}, LastAttempt: now})
		dsn.UTF8 = dsn.UTF8 || a.NeedsUTF8()
	}
	return dsn
}

// sender is the envelope's, as the program or its user says it.
func (s *submission) sender(env *maildrop.Envelope) (mail.Address, error) {
	from := cmp.Or(s.owner.User, fmt.Sprintf("uid-%d", s.owner.UID))
	if env.From != nil {
		from = *env.From
	}
	if from == "" {
		return "", nil
	}
	a, err := s.parseAddress(from)
	if err != nil {
		return "", rejectf("invalid sender: %v", err)
	}
	return a, nil
}
