package bounce

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// notify sends one DSN for all pending records of a message. After an error they are still pending and must be
// retried. One command queues the DSN and clears the first record. If the process dies before the others are
// cleared, their recipients are reported again.
func (s *Service) notify(ctx context.Context, dsns group) error {
	if dsns[0].Report != nil {
		return s.sendReport(ctx, dsns[0])
	}
	dsns, err := s.discardMerged(ctx, dsns)
	if err != nil || len(dsns) == 0 {
		return err
	}
	sent, err := s.send(ctx, dsns.merge())
	if err != nil {
		return err
	}
	if sent {
		for _, dsn := range dsns[1:] {
			s.merged.Store(dsn.Key, nil)
		}
		_, err = s.discardMerged(ctx, dsns[1:])
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("DSN queued but still marked as pending; will retry", "error", err)
		}
		return nil
	}
	if len(dsns) > 1 {
		return s.notify(ctx, dsns[1:]) // the first was discarded or handled by another node
	}
	return nil
}

// merge returns a copy of the first DSN with the recipients of all of them.
func (dsns group) merge() spool.PendingDSN {
	dsn := dsns[0]
	for _, r := range dsns[1:] {
		dsn.To = append(slices.Clip(dsn.To), r.To...)
	}
	return dsn
}

// discardMerged clears the records that were already sent as part of another DSN, and returns the others.
func (s *Service) discardMerged(ctx context.Context, dsns group) (remaining group, err error) {
	for _, dsn := range dsns {
		if _, isMerged := s.merged.Load(dsn.Key); !isMerged {
			remaining = append(remaining, dsn)
			continue
		}
		c := spool.DiscardDSN{Key: dsn.Key, Reason: "included in another DSN", Reported: dsn.HasForwarding()}
		if err := command.Do(ctx, s.Queue, c); err != nil && mail.KindOf(err) != mail.NotFound {
			return nil, fmt.Errorf("clear pending DSN for %s: %w", dsn.Key.ID, err)
		}
		s.merged.Delete(dsn.Key)
	}
	return remaining, nil
}

// send composes and queues a DSN, or discards it if it is undeliverable. sent means that this call queued it and
// cleared dsn.Key.
func (s *Service) send(ctx context.Context, dsn spool.PendingDSN) (sent bool, err error) {
	if dsn.From.IsNull() {
		return false, s.discard(ctx, dsn.Key, discardPoison, "DSNs are never sent to the null sender")
	}
	res, reason, err := s.resolve(ctx, &dsn)
	if err != nil {
		return false, fmt.Errorf("look up route for %s: %w", dsn.From, err)
	}
	if reason != "" {
		return false, s.discard(ctx, dsn.Key, discardSender, reason)
	}
	if dsn.To, err = s.inferForwarding(dsn.To, &res); err != nil {
		return false, fmt.Errorf("look up the recipients of %s: %w", dsn.Key.ID, err)
	}
	targets := res.Targets()
	local := !slices.ContainsFunc(targets, func(t spool.Target) bool { return t.Queue.IsOutbound() })
	var locale mailgen.Locale
	if res.Account != nil {
		locale = mailgen.Locale(res.Holder().Locale)
	}
	n, err := s.composeSigned(ctx, s.withUsage(dsn), locale, local)
	if body.IsRemoteError(err) {
		return false, fmt.Errorf("compose DSN for %s: %w", dsn.Key.ID, err)
	}
	if errors.Is(err, errOptions) {
		return false, err
	}
	if err != nil {
		s.Log.Error("cannot compose DSN, discarding it; please report this bug",
			"id", dsn.Key.ID.String(), "queue", string(dsn.Key.Queue), "error", err)
		return false, s.discard(ctx, dsn.Key, discardPoison, err.Error())
	}
	out, err := s.enqueue(ctx, &dsn, n, targets)
	switch kind := mail.KindOf(err); {
	case kind == mail.NotFound:
		return false, nil // another node has already handled it
	case kind == mail.Invalid:
		s.Log.Error("DSN rejected as invalid, discarding it; please report this bug",
			"id", dsn.Key.ID.String(), "error", err)
		return false, s.discard(ctx, dsn.Key, discardPoison, err.Error())
	case err != nil:
		return false, fmt.Errorf("queue DSN for %s: %w", dsn.Key.ID, err)
	case out.ID == 0:
		return false, s.discard(ctx, dsn.Key, discardRefused, refusalText(targets[0].Queue, out))
	}
	return true, nil
}

// enqueue queues a composed DSN and clears dsn.Key. Its results are those of Queue.Enqueue.
func (s *Service) enqueue(ctx context.Context, dsn *spool.PendingDSN, n Notice, targets []spool.Target) (spool.EnqueueResult, error) {
	out, err := s.Queue.Enqueue(ctx, spool.Enqueue{
		Envelope:   mail.Envelope{From: mail.Null, UTF8: n.UTF8 || mailgen.NeedsUTF8(targets), EightBit: n.EightBit},
		Targets:    targets,
		Size:       int64(len(n.Body)),
		SettlesDSN: &dsn.Key,
	}, bytes.NewReader(n.Body))
	if err != nil || out.ID == 0 {
		return out, err
	}
	if dsn.Report != nil {
		s.Log.Info("report about a forward queued", "id", dsn.Key.ID.String(), "report", out.ID.String(),
			"kind", reportNames[dsn.Report.Kind], "mailbox", string(dsn.From))
		return out, nil
	}
	action := actionNames[worstAction(dsn)]
	s.metrics.queued.WithLabelValues(action).Inc()
	s.metrics.delay.Observe(max(0, mail.At(time.Now()).Sub(dsn.Created).Seconds()))
	s.MailLog.Bounced(dsn.Key.ID, out.ID, dsn.From, action)
	return out, nil
}

// resolve returns where a DSN goes, and replaces an SRS address in dsn.From with the original sender. reason is set
// if the DSN is undeliverable.
func (s *Service) resolve(ctx context.Context, dsn *spool.PendingDSN) (res recipient.Result, reason string, err error) {
	res, err = s.Resolver.Resolve(dsn.From)
	var rejection *policy.Rejection
	switch {
	case errors.As(err, &rejection):
		return res, rejection.Text, nil
	case err != nil:
		return res, "", err
	case res.Returned:
		dsn.From = res.Address
	}
	switch m, found, err := s.FormerMailbox(res.Address, res.Destination, dsn.Arrived); {
	case err != nil:
		return res, "", err
	case found && m == nil:
		return res, "the sender's mailbox has been purged since the message arrived", nil
	case found: // even a removed mailbox, which may be recovered
		return recipient.Result{Address: res.Address, Kind: directory.Mailbox, Account: m}, "", nil
	}
	isForCustomer := dsn.Authenticated || dsn.Report != nil // other senders may have left with their domain's MX records
	if !isForCustomer && s.FollowsMX(ctx, "", &res) {
		return recipient.Result{Address: res.Address}, "", nil
	}
	switch res.Kind {
	case directory.NoSuchMailbox: // unless the account is about to arrive
		return res, "mailbox " + string(res.Address) + " does not exist", res.Move.Err("")
	case directory.Mailbox: // a customer's own domain may have sent mail before it moved here
		if former, err := s.isFromFormerAccount(&res, dsn.Arrived); former || err != nil {
			return res, "the sender's address has passed to another account since the message arrived", err
		}
	}
	// The DSN would be lost at a forwarding target that has just failed, and a paused forward takes no new mail.
	return res.Only(func(t relay.Target) bool { return !hasFailed(dsn, t.To) && !t.IsPaused }), "", nil
}

// hasFailed reports whether a DSN reports a failure for the address.
func hasFailed(dsn *spool.PendingDSN, to mail.Address) bool {
	return slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool {
		return r.Action == spool.NotifyFailed && strings.EqualFold(string(r.Address), string(to))
	})
}

// isFromFormerAccount reports whether a message may have been sent by a removed account with the login that res leads
// to. An account that has moved here may have sent the message from its previous cluster, so the time of the move
// counts only if the login was in use before.
func (s *Service) isFromFormerAccount(res *recipient.Result, arrived mail.Time) (bool, error) {
	a := res.Holder()
	switch {
	case res.ForPostmaster: // the fallback account is created on first use
		return false, nil
	case a.Created <= arrived && arrived < a.MovedIn:
		return s.LoginRetired(a.Login)
	}
	return a.Created > arrived, nil
}

// composeSigned composes a DSN with the provider's DKIM signature. The signature never covers the original's body,
// because anyone could then have a message of their choice signed, and replay it. A local sender who requested the
// body gets it unsigned. A remote server may require the signature, so its DSN has only the headers (RFC 3461
// section 6.2), unless there is no key.
func (s *Service) composeSigned(ctx context.Context, dsn spool.PendingDSN, locale mailgen.Locale, local bool) (Notice, error) {
	full := dsn.Return == mail.ReturnFull
	if full && local {
		return s.compose(dsn, locale)
	}
	headersOnly := dsn
	headersOnly.Return = mail.ReturnHeaders
	n, err := s.compose(headersOnly, locale)
	if err != nil {
		return n, err
	}
	signature := s.Sign(ctx, n.Body)
	if signature == "" && full {
		return s.compose(dsn, locale)
	}
	n.Body = append([]byte(signature), n.Body...)
	return n, nil
}

// withUsage adds the account's storage usage to over-quota replies. The pending record cannot include it, because
// nodes running older builds must write an identical record.
func (s *Service) withUsage(dsn spool.PendingDSN) spool.PendingDSN {
	isFull := func(r spool.DSNRecipient) bool { return r.Cause == spool.FailQuota }
	if !slices.ContainsFunc(dsn.To, isFull) {
		return dsn
	}
	usage, err := s.Usage(dsn.Key.Queue.Login())
	if err != nil {
		return dsn // send the bounce without the details
	}
	dsn.To = slices.Clone(dsn.To)
	for i, r := range dsn.To {
		if isFull(r) {
			dsn.To[i].Reply.Text = usage.Annotate(r.Reply.Text)
		}
	}
	return dsn
}

func refusalText(queue spool.QueueName, res spool.EnqueueResult) string {
	for _, t := range res.Targets {
		switch t.Refusal {
		case spool.OverQuota:
			return fmt.Sprintf("the sender's queue %s is over quota (%s of %s)", queue, mail.Size(t.Usage), mail.Size(t.Quota))
		case spool.NoAccount:
			return fmt.Sprintf("the sender's account (queue %s) no longer exists", queue)
		}
	}
	return fmt.Sprintf("queue %s rejected the DSN", queue)
}

func (s *Service) discard(ctx context.Context, key spool.DSNKey, cause, reason string) error {
	c := spool.DiscardDSN{Key: key, Reason: mail.Truncate(reason, spool.MaxReplyTextBytes)}
	return s.drop(ctx, c, key, cause, reason)
}

// drop proposes c, which deletes the pending DSN with the given key, and records that.
func (s *Service) drop(ctx context.Context, c command.WithoutResult, key spool.DSNKey, cause, reason string) error {
	switch err := command.Do(ctx, s.Queue, c); {
	case mail.KindOf(err) == mail.NotFound:
		return nil // another node has already handled it
	case err != nil:
		return fmt.Errorf("discard DSN for %s: %w", key.ID, err)
	}
	s.metrics.discarded.WithLabelValues(cause).Inc()
	s.MailLog.BounceDropped(key.ID, reason)
	return nil
}
