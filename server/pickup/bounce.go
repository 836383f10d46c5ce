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

// maxBouncesPerHour limits bounces for rejected submissions. Otherwise an unauthorized program that sends spam
// would fill a mailbox with bounces. Every rejection is still logged.
const maxBouncesPerHour = 20

// bounce queues a DSN for a rejected pickup file. Most programs send as a local user, whose mail goes to the
// postmaster. The postmaster also gets the DSN if the sender is unroutable. An error means a node-wide failure, and
// the caller should retry.
func (c *Collector) bounce(ctx context.Context, name string, owner *host.OwnedFile, env maildrop.Envelope, data []byte, reason string) error {
	if time.Since(c.bounceWindow) >= time.Hour {
		c.bounceWindow, c.bounces = time.Now(), 0
	}
	bounceName := "notice-" + name
	if c.bounces >= maxBouncesPerHour || env.NotifyNever || len(bounceName) > maxNameBytes {
		return nil
	}
	s := &submission{Collector: c, cfg: c.config.Load(), owner: owner, name: name}
	postmaster := mail.Address("postmaster@" + c.deps.Hostname)
	from, err := s.sender(&env)
	if err != nil {
		from = postmaster
	}
	if from == "" { // never bounce to the null sender
		return nil
	}
	res, err := s.resolve(ctx, string(from))
	if err != nil && from != postmaster {
		res, err = s.resolve(ctx, string(postmaster))
	}
	if mail.KindOf(err) == mail.Unavailable || ctx.Err() != nil { // the postmaster account cannot be created now
		return &mail.Error{Kind: mail.Unavailable, Err: cmp.Or(err, ctx.Err())}
	}
	if err != nil {
		return nil // the caller logs the rejection
	}
	if !s.maySendOutbound() && !res.ForPostmaster { // the DSN contains the user's text
		res = res.WithinAccount()
	}
	body, _ := normalizeMessage(data, c.deps.IsForgedHeader)
	dsn, err := c.deps.ComposeBounce(c.newDSN(from, env.To, reason, body), bytes.NewReader(body))
	if err != nil {
		return nil
	}
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: res.Targets(), Size: int64(len(dsn))}}
	m.Enqueue.Envelope.UTF8, m.Enqueue.Envelope.EightBit = res.NeedsUTF8(), true
	_, err = c.enqueue(ctx, bounceName, m, nil, nil, dsn)
	switch {
	case err == nil:
		c.removed = nil
		c.bounces++
	case mail.KindOf(err) == mail.Exists:
	case mail.KindOf(err) == mail.Unavailable, mail.KindOf(err) == mail.LowSpace, ctx.Err() != nil:
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	default:
		c.deps.Log.Warn("cannot send a bounce for a rejected local submission", "file", name, "to", string(res.Address), "error", err)
	}
	c.unsynced = append(c.unsynced, bounceName)
	return nil
}

// newDSN returns a failure DSN that reports reason for each recipient.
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

// sender returns the envelope sender: the one given in env, or else the file's owner.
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
