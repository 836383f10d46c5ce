package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file handles per-domain queue lifetimes and delay warnings. It supplies the owner of each domain, which the
// spool cannot look up.

func setLifetimes(tx *txn, c spool.SetLifetimes) error {
	d, err := tx.domain(c.Domain)
	if err != nil {
		return err
	}
	if d == nil {
		return mail.Failf(mail.NotFound, "there is no domain %s", c.Domain)
	}
	before, after, err := c.Apply(&tx.Txn, spool.AccountQueue(d.Login), d.Created)
	if err != nil || before == after {
		return err
	}
	format := func(l spool.Lifetimes) string {
		f := map[string]any{}
		if l.DelayAfter != 0 {
			f["delay_after"] = mail.FormatDuration(l.DelayAfter)
		}
		if l.MaxAge != 0 {
			f["max_age"] = mail.FormatDuration(l.MaxAge)
		}
		return auditJSON(f)
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "domain ages", Object: "domain/" + string(d.Name), Before: format(before), After: format(after)})
}

func enforceLifetimes(tx *txn, c spool.EnforceLifetimes) (_ spool.EnforceResult, err error) {
	if tx.Since(19) {
		if err := spareClosedLines(tx, c); err != nil {
			return spool.EnforceResult{}, err
		}
	}
	defer tx.resolveSubdomains(&err)()
	return c.Apply(&tx.Txn, func(l *spool.DomainLifetimes) (bool, error) {
		d, err := tx.domain(l.Domain)
		return d != nil && d.Login == l.Queue.Login() && d.Created == l.DomainCreated, err
	})
}

// extendGrace keeps the mail in q from expiring for another day, regardless of its age. It is called when some of
// that mail becomes deliverable again.
func extendGrace(tx *spool.Txn, q spool.QueueName) error {
	return (&txn{Txn: *tx}).ifAllSupport(13, func() error { return tx.ExtendGrace(q) })
}

// applyFinish ends a delivery session. An inconclusive session leaves a failing queue in that state, but does not
// count as a failed attempt, so the queue's mail does not expire before the next attempt.
func applyFinish(tx *txn, c spool.Finish) (spool.FinishResult, error) {
	res, err := c.Apply(&tx.Txn)
	if err != nil || res.Stale || res.Remaining == 0 || !c.Outcome.IsInconclusive() || !c.Queue.IsAccount() {
		return res, err
	}
	return res, tx.ifAllSupport(13, func() error { return tx.AwaitAttempt(c.Queue) })
}

func putMember(tx *txn, c membership.PutMember) (membership.Member, error) {
	return withUpgradeGrace(tx, func() (membership.Member, error) { return c.Apply(tx.Tx, tx.Now) })
}

func removeMemberWithGrace(tx *txn, c membership.RemoveMember) (membership.RemoveResult, error) {
	return withUpgradeGrace(tx, func() (membership.RemoveResult, error) { return removeMember(tx, c) })
}

// withUpgradeGrace applies a membership change. While any member is below protocol version 13, released and
// requeued mail does not get its one-day grace period. If the change upgrades or removes the last such member, all
// mail therefore gets that grace period.
func withUpgradeGrace[R any](tx *txn, change func() (R, error)) (out R, err error) {
	wasSupported := false
	if err := tx.ifAllSupport(13, func() error { wasSupported = true; return nil }); err != nil {
		return out, err
	}
	if out, err = change(); err != nil || wasSupported {
		return out, err
	}
	return out, tx.ifAllSupport(13, tx.ExtendGraceAll)
}
