package machine

import (
	"cmp"
	"fmt"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file records the arrival of each message in the history, in the same transaction that stores it, and later
// its disposition.

// enqueueTracked queues a message and records it in the history of each account involved.
func (tx *txn) enqueueTracked(c *intake.Message, body []byte) (spool.EnqueueResult, error) {
	c.Mail.Tracked = true
	out, err := tx.EnqueueFiltered(c.Mail, body)
	if err != nil {
		return out, err
	}
	id := out.ID
	if id == 0 { // the message was rejected, but its history record still needs an ID
		tx.Flow.Rejected++
		id = tx.NewID()
	}
	mains := tx.mainTargets(c, &out)
	hops := tx.forwardHops(c)
	var copies []history.Attempt
	for i := range c.Mail.Enqueue.Targets {
		login := tx.targetOwner(c, i)
		if login == "" || out.Targets[i].Refusal == spool.NoAccount {
			continue
		}
		covered := []int{i}
		isMain := i == mains[login][0]
		if isMain {
			covered = mains[login]
		} else if out.Targets[i].ID == 0 { // the main record covers it
			continue
		}
		if exists, err := tx.ownerExists(login, c.Mail.Enqueue.Targets[i].Queue); err != nil || !exists {
			if err != nil {
				return out, err
			}
			continue
		}
		a, err := tx.recordArrival(c, hops, &out, covered, cmp.Or(out.Targets[i].ID, id), isMain)
		if err != nil {
			return out, err
		}
		if hops != nil {
			copies = append(copies, a)
		}
	}
	return out, tx.recordForwardOnly(c, hops, mains, copies, id)
}

// ownerExists reports whether the account that owns a message in q still exists. An account's own queues are
// removed with it. Its outbound mail is still delivered, but then has no owner.
func (tx *txn) ownerExists(login mail.Login, q spool.QueueName) (bool, error) {
	if !q.IsOutbound() {
		return true, nil
	}
	a, err := directory.Reader{R: tx.Tx}.Account(login)
	if mail.IsUndecodable(err) { // an undecodable account still exists
		return true, nil
	}
	return a != nil, err
}

// targetOwner returns the login in whose history target i is recorded, or "" if there is none.
func (tx *txn) targetOwner(c *intake.Message, i int) mail.Login {
	t := &c.Mail.Enqueue.Targets[i]
	var sender *spool.Sender
	if i < len(c.Mail.Copies) {
		sender = c.Mail.Copies[i].Sender
	}
	return spool.OwnerOf(t.Queue, sender, tx.forwardingOf(t))
}

// forwardingOf returns the Forwarding with which the first recipient of a target is stored.
func (tx *txn) forwardingOf(t *spool.Target) *mail.Forwarding {
	if len(t.To) == 0 || !tx.Since(spool.ForwardingVersion) {
		return nil
	}
	return t.To[0].Forwarding
}

// isSentBy reports whether target i is mail that the login of the attempt a has sent. A copy from a user's forward never
// is, and one from an account's forward only if that account submitted the message.
func (tx *txn) isSentBy(a *history.Attempt, c *intake.Message, i int) bool {
	t := &c.Mail.Enqueue.Targets[i]
	if !t.Queue.IsOutbound() {
		return false
	}
	sender := c.Mail.Copies[i].Sender
	if sender.Forwarded || sender.Login != a.Login {
		return false
	}
	return a.NoUserForward || tx.forwardingOf(t) == nil
}

// mainTargets returns the indexes of the targets that each account's main history record covers: those under the
// message's ID, or else its first copy with an ID of its own.
func (tx *txn) mainTargets(c *intake.Message, out *spool.EnqueueResult) map[mail.Login][]int {
	mains := map[mail.Login][]int{}
	for i, t := range out.Targets {
		if login := tx.targetOwner(c, i); t.ID == 0 {
			mains[login] = append(mains[login], i)
		}
	}
	for i := range out.Targets {
		if login := tx.targetOwner(c, i); mains[login] == nil {
			mains[login] = []int{i}
		}
	}
	return mains
}

// recordArrival records a received or sent message in the history of the account that owns the targets with the
// indexes in covered. Only the account's main record lists its forwards and counts in the statistics.
// Recipients that are bounced or quarantined while others are accepted get an additional event.
func (tx *txn) recordArrival(c *intake.Message, hops []history.Hop, out *spool.EnqueueResult, covered []int, id mail.ID, isMain bool) (history.Attempt, error) {
	targets := c.Mail.Enqueue.Targets
	login := tx.targetOwner(c, covered[0])
	primary := covered[0] // the verdict comes from the first target outside the quarantine, if any
	for _, i := range covered {
		if !targets[i].Queue.IsQuarantine() {
			primary = i
			break
		}
	}
	decision, quarantined := c.History.Decision(primary), targets[primary].Queue.IsQuarantine()
	a, err := tx.newAttempt(c, hops, login)
	if err != nil {
		return a, err
	}
	a.Verdict = decision.Verdict
	a.Score = decision.Score
	a.Reason = decision.Reason
	a.Cause = decision.Cause
	a.Fingerprint = c.History.FingerprintOf(primary)
	if quarantined {
		a.Verdict = history.Quarantine
	}
	var extraEvents []history.Event
	if isMain {
		extraEvents = tx.addForwards(&a, hops, out.ID != 0)
	} else if tx.history.CountVerdicts {
		tx.history.CountVerdicts = false
		defer func() { tx.history.CountVerdicts = true }()
	}
	isDeferred := tx.isRefusalTemporary(c, out)
	for _, i := range covered {
		t, res := &targets[i], out.Targets[i]
		a.Outbound = a.Outbound || tx.isSentBy(&a, c, i)
		from := len(a.To)
		for _, r := range t.To {
			a.To = append(a.To, r.Address)
		}
		if res.Refusal == spool.NotKept && out.ID == 0 && tx.Since(capacity.Version) { // nothing was forwarded either
			res.Refusal = spool.OtherTargetRefused
		}
		switch to := a.To[from:len(a.To):len(a.To)]; {
		case res.Refusal == spool.OverQuota && isDeferred:
			refuse(&a, history.Defer, policy.CauseOverQuota, tx.overQuotaText(res))
		case res.Refusal == spool.OtherTargetRefused && isDeferred:
			if a.Verdict != history.Defer {
				refuse(&a, history.Defer, policy.CauseTempFailure, "deferred because another recipient is over quota")
			}
		case res.Refusal == spool.OverQuota && out.ID == 0:
			refuse(&a, history.Reject, quotaCause(c.Mail.Enqueue.Size, res), tx.overQuotaText(res))
		case res.Refusal == spool.OtherTargetRefused && a.Verdict != history.Reject:
			refuse(&a, history.Reject, policy.CauseOther, tx.Wording("rejected because another recipient is over quota",
				"the message was refused as a whole, for another recipient had no room"))
		case res.Refusal == spool.OverQuota:
			bounce := history.Event{Kind: history.Bounced, To: to, Text: tx.overQuotaText(res), Fault: fault.Info{Cause: fault.Other}}
			extraEvents = append(extraEvents, bounce)
		case res.Refusal == spool.NotKept:
			extraEvents = withoutKeptCopy(extraEvents, to, tx.overQuotaText(res))
		case t.OriginalTo != "" && t.Queue.IsMailbox() && len(to) > 1 && out.ID != 0: // they share one copy
			extraEvents = append(extraEvents, forwardEvent(history.Forwarded, to[1:], to[:1]))
		case t.Queue.IsQuarantine() && !quarantined:
			extraEvents = append(extraEvents, history.Event{Kind: history.Quarantined, To: to, Text: c.History.Decision(i).Reason})
		}
	}
	err = tx.writeArrival(id, &a, extraEvents)
	return a, err
}

// isRefusalTemporary reports whether the client retries the whole message after a target has refused it.
func (tx *txn) isRefusalTemporary(c *intake.Message, out *spool.EnqueueResult) bool {
	if c.Mail.AllOrNone {
		return true
	}
	if out.ID != 0 || c.Source != intake.Client || !tx.Since(directory.WhenFullVersion) {
		return false
	}
	return out.AllDefer() || out.WaitingQuarantine(&c.Mail.Enqueue) >= 0
}

// refuse replaces the filter's verdict on an attempt.
func refuse(a *history.Attempt, verdict history.Verdict, cause policy.Cause, reason string) {
	a.Verdict = verdict
	a.Reason = reason
	a.Cause = cause.Record()
	a.Fingerprint = ""
}

// newAttempt returns a login's record of a message, without recipients or a verdict.
func (tx *txn) newAttempt(c *intake.Message, hops []history.Hop, login mail.Login) (history.Attempt, error) {
	e := &c.Mail.Enqueue
	a := history.Attempt{Login: login, From: e.Envelope.From, Client: c.History.Client, Helo: c.History.Helo, Size: e.Size, Headers: c.History.Headers}
	if !tx.hasHops(c) {
		return a, nil
	}
	isUser, err := tx.isForwardingUser(login, hops)
	a.NoUserForward = !isUser
	return a, err
}

// writeArrival writes an attempt with its first events.
func (tx *txn) writeArrival(id mail.ID, a *history.Attempt, events []history.Event) error {
	if err := tx.history.RecordArrival(id, a); err != nil {
		return err
	}
	for _, e := range events {
		if err := tx.history.RecordEvent(a.Login, id, e); err != nil {
			return err
		}
	}
	return nil
}

func (tx *txn) overQuotaText(r spool.TargetResult) string {
	return fmt.Sprintf(tx.Wording("over quota: %s of %s used", "there is no room: %s of %s are used"), mail.Size(r.Usage), mail.Size(r.Quota))
}

// quotaCause returns the cause of a rejection by the quota. Freeing space does not help a message that exceeds the whole quota.
func quotaCause(size int64, r spool.TargetResult) policy.Cause {
	if size > r.Quota {
		return policy.CauseTooLarge
	}
	return policy.CauseOverQuota
}

// dispositionEvents maps each spool disposition to its kind of history event.
var dispositionEvents = [...]history.EventKind{
	spool.DispositionDelivered: history.Delivered, spool.DispositionBounced: history.Bounced, spool.DispositionRemoved: history.Removed, spool.DispositionRequeued: history.Restored,
	spool.DispositionReleased: history.Released, spool.DispositionExpired: history.Expired, spool.DispositionPurged: history.Purged,
	spool.DispositionFetched: history.Collected, spool.DispositionDeleted: history.Deleted, spool.DispositionUnconfirmed: history.Unconfirmed,
}

// recordDisposition records the disposition of a message in its owner's history. It is the spool's OnDisposition
// callback.
func (tx *txn) recordDisposition(d spool.Disposition) error {
	login := d.Owner
	if login == "" {
		return nil // an outbound notice generated by this server
	}
	if exists, err := tx.ownerExists(login, d.Item.Queue); err != nil || !exists {
		return err
	}
	if tx.Since(15) && (d.Item.Queue.IsOutbound() || d.Kind == spool.DispositionPurged) { // may outlive its account
		a, err := directory.Reader{R: tx.Tx}.Account(login)
		if err != nil && !mail.IsUndecodable(err) {
			return err
		}
		wasSentBeforeMove := d.Item.Queue.IsOutbound() && a.LocalAfter(d.Arrived)
		if a.CreatedAfter(d.Arrived) || wasSentBeforeMove {
			return nil
		}
	}
	e := history.Event{Kind: dispositionEvents[d.Kind], To: d.To, By: d.By, Text: d.Reason, LastFailureAt: d.LastFailure.At, LastFailure: d.LastFailure.Reason}
	e.Note = dispositionNote(&d)
	e.Fault = cmp.Or(d.Fault, d.LastFailure.Fault)
	if err := tx.history.RecordEvent(login, d.Item.ID, e); err != nil || d.Kind != spool.DispositionRequeued || !d.Item.Queue.IsQuarantine() {
		return err
	}
	// The message was restored to the quarantine.
	return tx.history.RecordEvent(login, d.Item.ID, history.Event{Kind: history.Quarantined, To: d.To})
}

// dispositionNote returns the note for the reason of a disposition.
func dispositionNote(d *spool.Disposition) history.Note {
	switch {
	case d.IsWithheld:
		return history.Note{Kind: history.NoteDSNWithheld, Quote: d.Quote}
	case d.ForwardedAs != 0:
		return history.Note{Kind: history.NoteReleasedAs, Value: d.ForwardedAs.String(), Quote: d.Quote}
	case d.FromFolder != "":
		return history.Note{Kind: history.NoteFromFolder, Value: d.FromFolder}
	case d.ToFolder != "":
		return history.Note{Kind: history.NoteToFolder, Value: d.ToFolder}
	}
	return history.Note{Kind: history.NoteOther}
}

// recordRefusals records refused attempts in the history. An attempt for an account that has since been removed is
// recorded without an owner.
func recordRefusals(tx *txn, c history.RecordRefusals) error {
	cache := map[mail.Login]bool{"": true} // never iterated, so deterministic
	for i := range c.Attempts {
		tx.Flow.Rejected += max(1, c.Attempts[i].Count)
		login := c.Attempts[i].Login
		exists, cached := cache[login]
		if !cached {
			a, err := directory.Reader{R: tx.Tx}.Account(login)
			if err != nil && !mail.IsUndecodable(err) {
				return err
			}
			exists = a != nil || err != nil // an undecodable account still exists
			cache[login] = exists
		}
		if !exists {
			c.Attempts[i].Login = ""
		} else if c.Attempts[i].Cause == policy.CauseOverQuota.Record() && tx.Since(capacity.Version) {
			if err := tx.recordQuotaRefusal(login, c.Attempts[i].Size); err != nil {
				return err
			}
		}
	}
	return tx.history.RecordRefusals(tx.NewID(), c)
}

func expireHistory(tx *txn, c history.Expire) (history.ExpireResult, error) {
	return tx.history.Expire(c)
}
