package machine

import (
	"bsmtpd/account/capacity"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// storeSteps is a set of the optional steps of storeMessage.
type storeSteps uint8

const (
	checkRules    storeSteps = 1 << iota // fail if a rule has been added since the message was matched
	holdOnly                             // the message was accepted before, so rules may hold but not defer it
	ignoreQuota                          // store the message even if an account is over quota
	recordHistory                        // record the arrival, and later the disposition
	countUsage                           // count the message in the usage of its recipients' domains
	countVerdicts                        // count the filter's verdicts in the statistics
	countMissed                          // count each mirror that gets no copy
	mayDefer                             // an account that defers when full may defer it for all; not for a DSN, which is never retried
)

// stepsBySource has the steps for each source of mail.
var stepsBySource = [...]storeSteps{
	intake.Client:    checkRules | recordHistory | countUsage | countVerdicts | countMissed | mayDefer,
	intake.Notice:    0,
	intake.Report:    recordHistory | countUsage | mayDefer,
	intake.Rerouted:  checkRules | holdOnly | mayDefer,
	intake.Mirror:    checkRules | holdOnly | recordHistory | mayDefer,
	intake.Recovered: checkRules | holdOnly | recordHistory | ignoreQuota,
}

func applyMessage(tx *txn, c intake.Message, data []byte) (spool.EnqueueResult, error) {
	if int(c.Source) >= len(stepsBySource) || (c.Source == intake.Mirror) != (c.Resent != nil) {
		return spool.EnqueueResult{}, mail.Failf(mail.Invalid, "the message's source %d is unknown or does not match its fields", c.Source)
	}
	return tx.storeMessage(&c, stepsBySource[c.Source], data)
}

// storeMessage stores a new message. data is its body, unless that is staged or shared, followed by any attached
// mirror copies. If a limit defers the message or no target accepts it, the result has no ID and the mirror copies are
// dropped.
func (tx *txn) storeMessage(c *intake.Message, steps storeSteps, data []byte) (out spool.EnqueueResult, err error) {
	if steps&checkRules != 0 {
		if err := c.Rules.Check(tx.Tx); err != nil {
			return out, err
		}
	}
	maxIDs := 1 + catalog.MaxAttached + len(c.Mail.Enqueue.RepeatedTargets())
	if maxIDs > max(tx.idBudget, idsPerCommand) {
		return out, mail.Fail(mail.Limit, "too many messages are being stored at once; try again later")
	}
	body, err := tx.detachCopies(c, data)
	if err != nil {
		return out, err
	}
	if steps&countMissed != 0 {
		c.MirrorCopies = catalog.WithMissing(c.MirrorCopies, c.Mail.Enqueue.Targets)
	}
	if steps&ignoreQuota != 0 {
		tx.allowOverQuota()
	}
	tx.quota.isWanted = func(q spool.QueueName) bool { return !c.Mail.IsJunkFor(q) }
	if steps&mayDefer != 0 && tx.Since(capacity.Version) {
		tx.ChargeOverQuota = tx.chargeOverQuota
	}
	if !tx.Since(spool.DSNPolicyVersion) {
		c.Mail.Authenticated = false
	}
	tx.history.CountVerdicts = steps&countVerdicts != 0
	switch {
	case c.Forwarded != nil:
		out, err = tx.queueForwarded(c, steps, body)
	case c.Source == intake.Mirror:
		out, err = tx.queueResent(c, steps, body)
	case c.Source == intake.Recovered:
		out, err = tx.queueRecovered(c, steps, body)
	case c.Mail.Enqueue.SettlesDSN != nil && tx.Since(spool.ForwardingVersion):
		out, err = tx.queueDSN(c, steps, body)
	default:
		out, err = tx.queueMessage(c, steps, body)
	}
	if err != nil || steps&holdOnly == 0 {
		return out, err
	}
	return out, c.Rules.ApplyHolds(&tx.Txn, acceptedItems(c.Mail.Enqueue.Targets, &out))
}

// queueMessage performs the steps of storeMessage that all sources share.
func (tx *txn) queueMessage(c *intake.Message, steps storeSteps, body []byte) (out spool.EnqueueResult, err error) {
	if err := tx.checkSenderOpen(c); err != nil {
		return out, err
	}

	// 1. Apply the operator rules, which may hold or defer the message.
	var decision rulebook.Decision
	if len(c.Rules.Matches) > 0 && steps&holdOnly == 0 {
		if decision, err = tx.evaluateRules(c.Rules.Matches, &c.Mail); err != nil {
			return out, err
		}
	}
	if decision.ExceededLimit != nil {
		if out, err = tx.deferMessage(c, decision.ExceededLimit.Reply(), policy.CauseRule); err != nil {
			return out, err
		}
		return out, tx.storeMirrorCopies(c.MirrorCopies, &out)
	}

	// 2. Record the maildrop file, so that it is stored only once.
	if c.Pickup != nil {
		if err := c.Pickup.Apply(tx.Tx); err != nil {
			return out, err
		}
	}

	// 3. Charge the sending limits, which may also hold or defer the message. A full account may still defer it, and
	// each retry must not be billed again.
	var deferral *relay.Rejection
	charges := tx.Tx
	var pendingCharges *kv.Overlay
	if c.Submission != nil && tx.Since(capacity.Version) {
		pendingCharges = kv.NewOverlay(tx.Tx)
		charges = pendingCharges
	}
	if c.Submission != nil {
		if deferral, err = tx.chargeSender(charges, c.Submission, &c.Mail); err != nil {
			return out, err
		}
	}

	fromInbox := c.Inbox != nil && deferral == nil
	if fromInbox {
		if err := tx.chargeInbox(c.Inbox); err != nil {
			return out, err
		}
	}

	// 4. Queue the message and write its history.
	if err := tx.markUserCopies(c); err != nil {
		return out, err
	}
	switch {
	case deferral != nil:
		out, err = tx.deferMessage(c, deferral.Reply, policy.LimitCause(deferral.ForReputation))
	case steps&recordHistory != 0:
		out, err = tx.enqueueTracked(c, body)
	default:
		out, err = tx.EnqueueUntracked(c.Mail, body)
	}
	if err == nil && fromInbox {
		err = tx.checkInboxCopy(c, &out)
	}
	if err == nil && pendingCharges != nil && out.ID != 0 {
		err = pendingCharges.Apply()
	}
	if err != nil {
		return out, err
	}

	// 5. Record the traffic. If nothing was queued, allow the maildrop file to be retried instead.
	if out.ID != 0 && steps&countUsage != 0 {
		err = tx.recordTraffic(&c.Mail, &out)
	} else if out.ID == 0 && c.Pickup != nil {
		err = c.Pickup.Undo(tx.Tx)
	}
	if err != nil {
		return out, err
	}

	// 6. Store the mirror copies of the targets that accepted the message.
	if err := tx.storeMirrorCopies(c.MirrorCopies, &out); err != nil || out.ID == 0 {
		return out, err
	}

	// 7. Record the success DSN for the recipients that have a mailbox, and the notices about copies that did not fit.
	if err := tx.ConfirmDelivery(out.ID, c.Confirmations); err != nil {
		return out, err
	}
	if err := tx.reportNotKept(c.Mail.Enqueue.Targets, &out); err != nil {
		return out, err
	}

	// 8. Count the message for the rules that matched.
	return out, decision.RecordMatches(tx.Tx, tx.Now)
}

// deferMessage discards a message that exceeds a limit, and returns the reply and its cause to the proposer.
func (tx *txn) deferMessage(c *intake.Message, reply mail.Reply, cause policy.Cause) (spool.EnqueueResult, error) {
	out, err := tx.DeferEnqueue(c.Mail, reply)
	if err == nil && tx.Since(history.CauseVersion) {
		out.DeferralCause = string(cause)
	}
	return out, err
}

// queueRecovered queues a message from a diverged node under a new queue ID. It never bounces: if the account does not
// exist, it returns mail.NotFound.
func (tx *txn) queueRecovered(c *intake.Message, steps storeSteps, body []byte) (spool.EnqueueResult, error) {
	e := &c.Mail.Enqueue
	if len(e.Targets) != 1 || len(c.Mail.Copies) != 1 || e.SettlesDSN != nil {
		return spool.EnqueueResult{}, mail.Fail(mail.Invalid, "a requeued message has one queue, and is not a pending DSN")
	}
	c.Mail.Copies[0].Hold = c.Hold
	out, err := tx.queueMessage(c, steps, body)
	if err == nil && out.ID == 0 {
		err = mail.Fail(mail.NotFound, "queue "+string(e.Targets[0].Queue)+" does not accept the message")
	}
	return out, err
}
