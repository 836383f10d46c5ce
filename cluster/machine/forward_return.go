package machine

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file returns undeliverable forwarded mail, and records how a full mailbox affects its forwards.

// queueDSN queues the message that settles a pending DSN. A report about a forward and a DSN for a customer's own mail
// ignore the quota, because the failure would otherwise go unreported.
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

// queueReturn stores the message of a pending return and its report, whose first target must be the holder's mailbox.
func (tx *txn) queueReturn(dsn *spool.PendingDSN, report *intake.Message, steps storeSteps, body []byte) (out spool.EnqueueResult, err error) {
	holder, source, err := relay.Reader{R: tx.Tx}.ReportHolder(dsn.Report.Source, dsn.FailedCopy())
	if err != nil {
		return out, err
	}
	dsn.Report.Source = source
	mailbox := spool.MailboxQueue(source.Login)
	targets := report.Mail.Enqueue.Targets
	if len(targets) == 0 || targets[0].Queue != mailbox || len(targets[0].To) == 0 {
		return out, mail.Fail(mail.Invalid, "the report about a returned message must go to "+string(mailbox))
	}
	if holder == nil {
		return out, mail.Fail(mail.Conflict, "the mailbox that forwarded the message no longer exists")
	}
	state, err := tx.moveState(source.Login)
	if err != nil {
		return out, err
	}
	o, err := quota.GetOverflow(tx.Tx, source.Login)
	if err != nil {
		return out, err
	}
	address := targets[0].To[0].Address
	hasCopy, err := tx.hasCopyOf(dsn, o.Recent)
	if err != nil {
		return out, err
	}
	if !hasCopy || state.IsFrozen() { // after a move, the copy here may be outdated
		if err := tx.storeReturned(dsn, address, &o); err != nil {
			return out, err
		}
	}
	out, err = tx.queueMessage(report, steps, body)
	if err != nil || state.IsFrozen() { // the destination of the move enforces the quota
		return out, err
	}
	o.Returned += report.Mail.Enqueue.Size

	usage, err := quota.Get(tx.Tx, source.Login)
	if err != nil {
		return out, err
	}
	becamePaused := o.PauseIfOver(source.Forward, usage.Bytes, tx.settings.Limits.QuotaOf(holder))
	if becamePaused && source.IsMailbox() {
		notice := spool.ForwardReport{Kind: spool.ReportPaused, Source: source}
		if err := tx.AddForwardNotice(notice, address, spool.Item{Queue: mailbox, ID: out.ID}); err != nil {
			return out, err
		}
	}
	return out, quota.SetOverflow(tx.Tx, source.Login, o)
}

// maxKeptDistance limits the search for a kept copy. Its ID is that of the forwarded copy, or lower by the number of
// copies in the same outbound queue.
const maxKeptDistance = 32

// hasCopyOf reports whether the mailbox of a pending return already has the message, as a kept copy or among the
// recently returned ones. A copy that it misses causes a duplicate.
func (tx *txn) hasCopyOf(dsn *spool.PendingDSN, recent []mail.ID) (bool, error) {
	candidates := slices.Clone(recent)
	for distance := range mail.ID(maxKeptDistance) {
		candidates = append(candidates, dsn.Key.ID-distance)
	}
	for _, id := range candidates {
		msg, found, err := spool.Reader{R: tx.Tx}.Message(spool.MailboxQueue(dsn.Report.Source.Login), id)
		if err := mail.IgnoreUndecodable(err); err != nil {
			return false, err
		}
		if found && msg.Body == dsn.Body {
			return true, nil
		}
	}
	return false, nil
}

// storeReturned stores the message of a pending return for the address to, and adds it to o.
func (tx *txn) storeReturned(dsn *spool.PendingDSN, to mail.Address, o *quota.Overflow) (err error) {
	c := intake.Message{Mail: dsn.Returned(to)}
	c.History = history.ArrivalFor("returned, because message " + dsn.Key.ID.String() + " could not be forwarded")
	if c.History.Headers, err = tx.inheritedHeaders(dsn.Report.Source.Login, dsn.Key.ID); err != nil {
		return err
	}
	out, err := tx.queueMessage(&c, recordHistory, nil)
	o.AddReturned(out.ID, dsn.Size+int64(len(dsn.PrependHeaders))-dsn.SkipBytes)
	return err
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

// updateOverflow updates an account's quota.Overflow after some bytes have been freed in its mailbox.
func (tx *txn) updateOverflow(login mail.Login, freed int64) error {
	o, err := quota.GetOverflow(tx.Tx, login)
	if err != nil || o.IsEmpty() {
		return err
	}
	a, err := tx.directory().Account(login)
	if err != nil || a == nil {
		return mail.IgnoreUndecodable(err)
	}
	usage, err := quota.Get(tx.Tx, login)
	if err != nil {
		return err
	}
	o.Returned = max(0, o.Returned-freed)
	o.Update(usage.Bytes, tx.settings.Limits.QuotaOf(a))
	return quota.SetOverflow(tx.Tx, login, o)
}
