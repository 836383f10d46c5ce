package pickup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// Resolver finds the final recipients of locally submitted mail. forward.Forwarder implements it.
type Resolver interface {
	// Resolve returns where mail for an address goes. Mail for local users, such as cron mail for root, goes to the
	// postmaster.
	Resolve(to mail.Address) (recipient.Result, error)
	// PrepareUnverified returns the copies for the remote targets of a forward, or removes them from res.
	PrepareUnverified(res *recipient.Result, from mail.Address, bounceToSender bool, data policy.Message) (recipient.RemoteCopies, error)
}

// routeRecipients sets the envelope sender and assigns each recipient to its queues, or to the rejected or deferred
// list.
func (s *submission) routeRecipients(ctx context.Context, env *maildrop.Envelope, data []byte) (err error) {
	if s.env.From, err = s.sender(env); err != nil {
		return err
	}
	var rcpt mail.Recipient
	if env.NotifyNever {
		rcpt.Notify = mail.NotifyNever
	}
	var budget recipient.Budget
	for _, addr := range env.To {
		res, err := s.resolve(ctx, addr)
		if err == nil {
			err = s.checkRules(ctx, res.Address, res.Queue())
		}
		if err == nil && !budget.Take(res.Address, res.Expansion) {
			err = &rejection{"too many recipients after forwarding; the rest is sent separately", false}
		}
		if err == nil {
			err = s.route(res, rcpt, data)
		}
		var rej *rejection
		switch {
		case errors.As(err, &rej) && rej.permanent:
			s.rejected, s.rejectErr = append(s.rejected, addr), err
		case rej != nil:
			s.deferred, s.deferErr = append(s.deferred, addr), err
		case err != nil:
			return err
		}
	}
	s.env.UTF8 = s.env.UTF8 || s.env.From.NeedsUTF8()
	if len(s.targets) == 0 {
		return cmp.Or(s.deferErr, s.rejectErr)
	}
	return nil
}

// route adds the final recipients of one address. A user who may send outbound mail sends to the remote targets of a
// forward directly. Other users' mail is forwarded like mail from an unknown SMTP client.
func (s *submission) route(res recipient.Result, rcpt mail.Recipient, data []byte) error {
	var remote recipient.RemoteCopies
	if res.Expansion != nil && !s.maySendOutbound() {
		msg := policy.Message{Open: func() io.Reader { return bytes.NewReader(data) }, Size: int64(len(data))}
		var err error
		if remote, err = s.deps.Resolver.PrepareUnverified(&res, s.env.From, true, msg); err != nil {
			return err
		}
	}
	deliveries := res.Deliveries(rcpt)
	if slices.ContainsFunc(deliveries, func(d recipient.Delivery) bool { return slices.Contains(s.full, d.Queue) }) {
		return errOverQuota
	}
	for _, d := range deliveries {
		c, isForwarded := remote[d.To.Address]
		switch {
		case !d.Queue.IsOutbound():
		case isForwarded:
			d.To = c.Recipient(d.To)
		case !slices.Contains(s.outbound, d.To.Address):
			s.outbound = append(s.outbound, d.To.Address)
		}
		s.targets, s.copies = d.AddWithCopy(s.targets, s.copies, c.Copy)
	}
	if res.Expansion != nil {
		s.forwards = append(s.forwards, res.Record())
	}
	s.env.UTF8 = s.env.UTF8 || res.NeedsUTF8()
	return nil
}

func (s *submission) maySendOutbound() bool {
	return s.cfg.Account != "" || s.cfg.canSendOutbound(s.owner.UID, s.owner.User)
}

// checkRules applies operator rules to a recipient. Outbound mail is attributed to the configured account.
func (s *submission) checkRules(ctx context.Context, to mail.Address, queue spool.QueueName) error {
	if s.deps.CheckRules == nil {
		return nil
	}
	m := rulebook.Mail{From: s.env.From, To: to, Queue: queue, Helo: "localhost"}
	if queue.IsOutbound() {
		m.FromAccount = mail.Login(s.cfg.Account)
	}
	return toRejection(s.deps.CheckRules(ctx, m))
}

// parseAddress parses an address, appending the server's hostname if it has no domain.
func (s *submission) parseAddress(addr string) (mail.Address, error) {
	if !strings.Contains(addr, "@") {
		addr += "@" + s.deps.Hostname
	}
	return mail.ParseAddress(addr)
}

// resolve resolves a recipient, and decides whether the file's owner may send to it.
func (s *submission) resolve(ctx context.Context, addr string) (recipient.Result, error) {
	to, err := s.parseAddress(addr)
	if err != nil {
		return recipient.Result{}, rejectf("%v", err)
	}
	res, err := s.deps.Resolver.Resolve(to)
	if err == nil && s.maySendOutbound() && s.deps.Outbound.FollowsMX(ctx, mail.Login(s.cfg.Account), &res) {
		return recipient.Result{Address: res.Address}, nil
	}
	res, isActive := res.WithoutPaused()
	switch to = res.Address; {
	case err != nil:
		return res, toRejection(err)
	case res.Move == directory.MoveClosed && res.Kind != directory.Unknown:
		return res, res.Move.Err("")
	case !isActive:
		return res, &rejection{string(to) + ": " + recipient.PausedReason, false}
	case res.IsDisabled():
		return res, rejectf("%s: account %s is disabled", to, res.Holder().Login)
	case res.Exists():
	case res.Kind != directory.Unknown:
		return res, rejectf("%s: no such mailbox", to)
	case strings.HasPrefix(string(to.Domain()), "["):
		return res, rejectf("%s: address literals are not allowed in outbound mail; use a domain name", to)
	case !res.ForPostmaster && !s.maySendOutbound():
		return res, rejectf("%s: user %s (%d) is not allowed to send outbound mail; see relay.pickup.outbound_users", to, s.owner.User, s.owner.UID)
	}
	return res, nil
}
