package machine

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file returns undeliverable forwarded mail, and records how a full mailbox affects its forwards.

// queueDSN queues the message that settles a pending DSN. A report about a forward and a DSN for a customer's own mail
// ignore the quota, because nobody would otherwise learn of the failure.
func (tx *txn) queueDSN(c *intake.Message, steps storeSteps, body []byte) (spool.EnqueueResult, error) {
	dsn, err := spool.Reader{R: tx.Tx}.PendingDSN(*c.Mail.Enqueue.SettlesDSN)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	if dsn == nil { // the spool reports why
		return tx.queueMessage(c, steps, body)
	}
	hasFailure := slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool { return r.Action == spool.NotifyFailed })
	isOwnBounce := dsn.Authenticated && hasFailure
	if isOwnBounce || dsn.Report != nil {
		tx.allowOverQuota()
	}
	if dsn.IsReturn() {
		return tx.queueReturn(dsn, c, steps, body)
	}
	return tx.queueMessage(c, steps, body)
}

// queueReturn stores the message of a pending return and its report, whose first target must be the forwarder's mailbox.
func (tx *txn) queueReturn(dsn *spool.PendingDSN, report *intake.Message, steps storeSteps, body []byte) (out spool.EnqueueResult, err error) {
	source := dsn.Report.Source
	mailbox := spool.MailboxQueue(source.Login)
	targets := report.Mail.Enqueue.Targets
	if len(targets) == 0 || targets[0].Queue != mailbox || len(targets[0].To) == 0 {
		return out, mail.Fail(mail.Invalid, "the report about a returned message must go to "+string(mailbox))
	}
	holder, err := tx.directory().Account(source.Login)
	if err != nil {
		return out, err
	}
	if holder == nil || holder.Created != source.Created {
		return out, mail.Fail(mail.Conflict, "the mailbox that forwarded the message no longer exists")
	}
	address := targets[0].To[0].Address
	if err := tx.storeReturned(dsn, address); err != nil {
		return out, err
	}
	if out, err = tx.queueMessage(report, steps, body); err != nil {
		return out, err
	}
	paused, err := tx.pauseIfOverQuota(source, tx.settings.Limits.QuotaOf(holder))
	if err != nil || !paused || source.Forward != "" {
		return out, err
	}
	notice := spool.ForwardReport{Kind: spool.ReportPaused, Source: source}
	return out, tx.AddForwardNotice(notice, address, spool.Item{Queue: mailbox, ID: out.ID})
}

// storeReturned stores the message of a pending return, unless the mailbox has kept a copy.
func (tx *txn) storeReturned(dsn *spool.PendingDSN, to mail.Address) error {
	login := dsn.Report.Source.Login
	kept, found, err := spool.Reader{R: tx.Tx}.Message(spool.MailboxQueue(login), dsn.Key.ID)
	if err := ignoreUndecodable(err); err != nil {
		return err
	}
	state, err := tx.moveState(login)
	if err != nil {
		return err
	}
	if found && kept.Body == dsn.Body && !state.IsFrozen() { // after a move, the copy here may be outdated
		return nil
	}
	c := intake.Message{Mail: dsn.Returned(to)}
	c.History.Decisions = []history.Decision{{Reason: "returned, because message " + dsn.Key.ID.String() + " could not be forwarded"}}
	if c.History.Headers, err = tx.inheritedHeaders(login, dsn.Key.ID); err != nil {
		return err
	}
	_, err = tx.queueMessage(&c, recordHistory, nil)
	return err
}

// pauseIfOverQuota pauses a forward whose returned mail exceeds the quota, and reports whether that is new.
func (tx *txn) pauseIfOverQuota(source mail.ForwardSource, limit int64) (bool, error) {
	state, err := tx.moveState(source.Login)
	if err != nil || state.IsFrozen() { // the destination of the move enforces the quota
		return false, err
	}
	usage, err := quota.Get(tx.Tx, source.Login)
	if err != nil || usage.Bytes <= limit {
		return false, err
	}
	o, err := quota.GetOverflow(tx.Tx, source.Login)
	if err != nil {
		return false, err
	}
	o.Update(usage.Bytes, limit)
	isNew := o.Pause(source.Forward, usage.Bytes)
	return isNew, quota.SetOverflow(tx.Tx, source.Login, o)
}

// reportNotKept records a notice for each user whose full mailbox has begun to omit the copies of forwarded mail.
func (tx *txn) reportNotKept(targets []spool.Target, out *spool.EnqueueResult) error {
	for i, res := range out.Targets {
		if res.Refusal != spool.NotKept {
			continue
		}
		login := targets[i].Queue.Login()
		o, err := quota.GetOverflow(tx.Tx, login)
		if err != nil {
			return err
		}
		if o.NotKeptQuota == res.Quota {
			continue
		}
		o.NotKeptQuota = res.Quota
		if err := quota.SetOverflow(tx.Tx, login, o); err != nil {
			return err
		}
		to := targets[i].To[0]
		notice := spool.ForwardReport{Kind: spool.ReportNotKept, Source: to.Forwarding.ForwardSource}
		accepted := slices.IndexFunc(out.Targets, func(r spool.TargetResult) bool { return r.Refusal == spool.Accepted })
		if err := tx.AddForwardNotice(notice, to.Address, acceptedItems(targets, out)[accepted]); err != nil {
			return err
		}
	}
	return nil
}

// updateOverflow updates an account's quota.Overflow after space has been freed.
func (tx *txn) updateOverflow(login mail.Login) error {
	o, err := quota.GetOverflow(tx.Tx, login)
	if err != nil || o.IsEmpty() {
		return err
	}
	a, err := tx.directory().Account(login)
	if err != nil || a == nil {
		return ignoreUndecodable(err)
	}
	usage, err := quota.Get(tx.Tx, login)
	if err != nil {
		return err
	}
	o.Update(usage.Bytes, tx.settings.Limits.QuotaOf(a))
	return quota.SetOverflow(tx.Tx, login, o)
}
