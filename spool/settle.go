package spool

import (
	"slices"

	"bsmtpd/mail"
)

// Apply records a session's delivery results. A successful delivery is recorded even if the session has lost its
// claim, because the mail has been sent. Failures and deferrals are recorded only for the session that holds the
// claim.
func (c Settle) Apply(txn *Txn) (SettleResult, error) {
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return SettleResult{}, err
	}
	out, err := c.settleAll(txn, q)
	if err != nil {
		return SettleResult{}, err
	}
	if len(c.Attempts) > 0 && !out.Stale && q.Name.IsAccount() && txn.Since(routeScheduleProtocol) {
		if _, err := (routeScheduler{txn}).recordAttempts(q, c.Attempts); err != nil {
			return SettleResult{}, err
		}
	}
	if !out.Stale {
		q.Claim.confirmRecalls(c.Recalls, txn.Now)
	}
	txn.reschedule(q)
	return out, txn.putQueue(q)
}

// settleAll records c.Results in q. The caller must reschedule and store q.
func (c Settle) settleAll(txn *Txn, q *Queue) (SettleResult, error) {
	results := c.Results
	if len(results) > MaxResults {
		return SettleResult{}, invalidf("%d results in one command; at most %d", len(results), MaxResults)
	}
	out := SettleResult{Stale: !q.isClaimedBy(c.Session)}
	for i := range results {
		removed, dsns, err := settleOne(txn, q, &results[i], out.Stale, c.PrevAttempt)
		if mail.IsUndecodable(err) { // a damaged record must not block the other results
			out.Damaged++
			continue
		}
		if err != nil {
			return SettleResult{}, err
		}
		if removed {
			out.Removed++
		}
		out.PendingDSNs += dsns
	}
	if out.Damaged > 0 {
		if err := txn.repairQueue(q); err != nil {
			return SettleResult{}, err
		}
	}
	return out, nil
}

// isClaimedBy reports whether q's claim belongs to session, even if the claim has expired.
func (q *Queue) isClaimedBy(session uint64) bool {
	return session != 0 && q.Claim != nil && q.Claim.Session == session
}

func settleOne(txn *Txn, q *Queue, res *Result, stale bool, prevAttempt mail.Time) (removed bool, dsns int, err error) {
	msg, ok, err := Reader{R: txn.Tx}.Message(q.Name, res.ID)
	if err != nil || !ok {
		return false, 0, err
	}
	if err := txn.reportUnconfirmed(&msg, res); err != nil {
		return false, 0, err
	}
	if msg.IsHeld(txn.Now) && txn.canRecall(q) { // it was held while its rejection awaited a probe
		stale = true
	}
	var dsnTo []DSNRecipient
	var bounced []Recipient // permanently rejected recipients
	var settled []RecipientResult
	changed, deferred, unreadable := false, false, false
	owner := msg.Owner() // depends on the recipients, which are removed below
	lastFailure := txn.lastFailedAttempt(q, &msg, prevAttempt)
	for _, rr := range res.To {
		i := slices.IndexFunc(msg.To, func(r Recipient) bool { return r.Address == rr.Address })
		if i < 0 || stale && rr.Status != Sent {
			continue
		}
		rr.Reply.Text = truncateText(rr.Reply.Text)
		changed = true
		switch rr.Status {
		case Sent, Failed:
			settled = append(settled, rr)
			if rcpt, ok := txn.dsnForResult(&msg, msg.To[i], rr, res.Remote); ok {
				dsnTo = append(dsnTo, rcpt)
			}
			if rr.Status == Failed {
				r := msg.To[i]
				txn.setReply(&r, rr.Reply, rr.Fault)
				r.resetRetries() // a requeued message gets a new waiting time
				bounced = append(bounced, r)
			} else if err := txn.recordAccepted(q.Name, rr.Address); err != nil {
				return false, 0, err
			}
			msg.To = slices.Delete(msg.To, i, i+1)
		case Deferred:
			txn.setReply(&msg.To[i], rr.Reply, rr.Fault)
			if !txn.Since(BoundsVersion) {
				rr.Deferral.History = RetryHistory{}
			}
			if txn.Since(routeScheduleProtocol) {
				msg.To[i].Deferral = rr.Deferral
			}
			if rr.StartsGrace && txn.Since(acceptedProtocol) {
				msg.To[i].UnknownSince = txn.Now
			}
			deferred = deferred || !msg.To[i].Deferral.Skipped
			unreadable = unreadable || msg.To[i].Fault().IsUnreadable()
		}
	}
	if !changed {
		return false, 0, nil
	}
	delivered := slices.ContainsFunc(settled, func(r RecipientResult) bool { return r.Status == Sent })
	if delivered {
		txn.Flow.Out++
	}
	isExtra := false
	if !stale {
		if isExtra, err = txn.scheduler().settle(q, res, delivered); err != nil {
			return false, 0, err
		}
	}
	if err := reportSettled(txn, &msg, owner, settled, res.Remote, lastFailure); err != nil {
		return false, 0, err
	}
	if deferred {
		if !isExtra {
			msg.Attempts++
		}
		msg.RetryAt = res.RetryAt
	}
	if unreadable {
		if err := txn.extendLifetime(&msg); err != nil {
			return false, 0, err
		}
	}
	remote := truncateText(res.Remote)
	f := failure{cause: FailRemote, at: txn.Now, remote: remote, toTrash: txn.TrashBounced, by: remote, withheld: txn.withholdsBounce(&msg)}
	if err := txn.keepFailed(&msg, bounced, f); err != nil {
		return false, 0, err
	}
	if len(dsnTo) > 0 {
		if err := txn.addDSN(&msg, dsnTo); err != nil {
			return false, 0, err
		}
	}
	if len(msg.To) > 0 {
		return false, len(dsnTo), txn.putMessage(&msg)
	}
	if err := txn.dequeue(q, &msg); err != nil {
		return false, 0, err
	}
	return true, len(dsnTo), txn.releaseBody(msg.Body)
}

// dsnForResult returns the DSN entry for a delivered or failed recipient, and reports whether a DSN is required.
func (txn *Txn) dsnForResult(msg *Message, r Recipient, rr RecipientResult, remote string) (DSNRecipient, bool) {
	rcpt := DSNRecipient{Address: r.Address, Original: r.Original, Reply: rr.Reply, Remote: truncateText(remote), LastAttempt: txn.Now}
	switch {
	case msg.From.IsNull(), txn.withholdsBounce(msg):
		return rcpt, false
	case rr.Status == Failed && msg.reportsFailure(&r):
		rcpt.Forwarding = r.Forwarding
		rcpt.Action, rcpt.Cause = NotifyFailed, FailRemote
		return rcpt, true
	case rr.Status == Sent && rr.Relayed && r.Notify.OnSuccess():
		rcpt.Action, rcpt.Cause = NotifyRelayed, FailRelayed
		return rcpt, true
	}
	return rcpt, false
}
