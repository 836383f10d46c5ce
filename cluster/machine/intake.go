package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// storeMessage stores new mail. If a limit defers the message or no target accepts it, the result has no ID and the
// mirror copies are dropped. c.Rules is used only if applyRules is set.
func (tx *txn) storeMessage(c intake.Message, applyRules bool, body []byte) (out spool.EnqueueResult, err error) {
	if err := tx.checkSenderOpen(&c); err != nil {
		return out, err
	}

	// 1. Apply the operator rules, which may hold or defer the message.
	var decision rulebook.Decision
	if applyRules {
		if decision, err = tx.evaluateRules(c.Rules.Matches, &c.Mail); err != nil {
			return out, err
		}
	}
	if decision.ExceededLimit != nil {
		if out, err = tx.DeferEnqueue(c.Mail, decision.ExceededLimit.Reply()); err != nil {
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

	// 3. Charge the sending limits, which may also hold or defer the message.
	var deferral *mail.Reply
	if c.Submission != nil {
		if deferral, err = tx.chargeSender(c.Submission, &c.Mail); err != nil {
			return out, err
		}
	}

	// 4. Queue the message and write its history.
	if deferral != nil {
		out, err = tx.DeferEnqueue(c.Mail, *deferral)
	} else {
		out, err = tx.applyEnqueueFiltered(EnqueueFiltered{Message: c.Mail, History: c.History}, body)
	}
	if err != nil {
		return out, err
	}

	// 5. Record the traffic. If nothing was queued, allow the maildrop file to be retried instead.
	if out.ID != 0 {
		err = tx.recordTraffic(&c.Mail, &out)
	} else if c.Pickup != nil {
		err = c.Pickup.Undo(tx.Tx)
	}
	if err != nil {
		return out, err
	}

	// 6. Store the mirror copies of the targets that accepted the message.
	if err := tx.storeMirrorCopies(c.MirrorCopies, &out); err != nil || out.ID == 0 {
		return out, err
	}

	// 7. Count the message for the rules that matched.
	return out, decision.RecordMatches(tx.Tx, tx.Now)
}

// evaluateRules adds the holds of the matching rules to msg, and checks their rate limits.
func (tx *txn) evaluateRules(matches []rulebook.Match, msg *spool.EnqueueFiltered) (rulebook.Decision, error) {
	decision, err := rulebook.Evaluate(&tx.Txn, matches, msg)
	for err == nil && decision.ExceededLimit != nil && tx.replay.waiveLimit() { // the other rules still apply
		matches = slices.DeleteFunc(matches, func(match rulebook.Match) bool { return match.ID == decision.ExceededLimit.ID })
		decision, err = rulebook.Evaluate(&tx.Txn, matches, msg)
	}
	return decision, err
}

// chargeSender charges a message to its sender's limits, and holds its outbound copies if the sender is unsafe.
// If a limit is exceeded, it returns the reply that defers the message.
func (tx *txn) chargeSender(sub *relay.Submission, msg *spool.EnqueueFiltered) (deferral *mail.Reply, err error) {
	charge := sub.Charge
	if !tx.Since(relay.ReputationVersion) {
		charge = sub.ChargeLegacy
	}
	charged, err := charge(tx.Tx, tx.Now, msg.Enqueue.Size)
	if err != nil {
		return nil, err
	}
	if charged.Rejection != nil && !tx.replay.waiveLimit() {
		return charged.Rejection, nil
	}
	if charged.HoldReason != "" {
		msg.Copies = tx.holdOutboundCopies(msg, charged.HoldReason)
	}
	if charged.BurstAlarm {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectBurstAlarm})
	}
	if charged.BecameSuspect {
		err = tx.recordReputationChange(sub.Client, relay.Suspect, relay.Actor, relay.Burst.String())
	}
	return nil, err
}

// recordTraffic records the original senders of a queued message's forwarded copies, and counts the message in the
// usage of its recipient domains.
func (tx *txn) recordTraffic(msg *spool.EnqueueFiltered, out *spool.EnqueueResult) error {
	for _, cp := range msg.Copies {
		if cp.OriginalFrom != "" {
			if err := relay.PutSRSSender(tx.Tx, tx.Now, cp.From, cp.OriginalFrom); err != nil {
				return err
			}
		}
	}
	return tx.countInbound(msg, out)
}

// holdOutboundCopies returns the copies of msg with a hold on each outbound copy. An existing hold is kept, unless
// it is a suspension.
func (tx *txn) holdOutboundCopies(msg *spool.EnqueueFiltered, reason string) []spool.Copy {
	copies := make([]spool.Copy, len(msg.Enqueue.Targets))
	copy(copies, msg.Copies)
	for i, t := range msg.Enqueue.Targets {
		if t.Queue.IsOutbound() && rulebook.IsUnheldOrSuspended(copies[i].Hold) {
			copies[i].Hold = &spool.Hold{By: relay.Actor, Reason: reason, At: tx.Now}
		}
	}
	return copies
}

// countInbound counts a message in the usage of each customer domain that accepted it. Quarantined copies are not
// counted.
func (tx *txn) countInbound(msg *spool.EnqueueFiltered, out *spool.EnqueueResult) error {
	for i, t := range msg.Enqueue.Targets {
		login := t.Queue.Login()
		if login == "" || t.Queue.IsQuarantine() || out.Targets[i].Refusal != spool.Accepted {
			continue
		}
		var counted []mail.Domain
		for _, r := range t.To {
			domain, err := tx.usageDomain(t.Queue, r.Address.Domain())
			if err != nil {
				return err
			}
			if slices.Contains(counted, domain) {
				continue
			}
			counted = append(counted, domain)
			if err := relay.CountInbound(tx.Tx, tx.Now, login, domain, msg.Enqueue.Size); err != nil {
				return err
			}
		}
	}
	return nil
}

// usageDomain returns the domain under which mail for a recipient's domain is counted. All subdomains share their
// parent's record, because senders can invent any number of them.
func (tx *txn) usageDomain(q spool.QueueName, name mail.Domain) (mail.Domain, error) {
	if !tx.Since(17) {
		return name, nil
	}
	d, err := directory.Reader{R: tx.Tx}.DomainFor(name)
	if d != nil && d.Login == q.Login() {
		return d.Name, nil
	}
	return name, ignoreUndecodable(err)
}

// The commands below are the log formats of an intake.Message. They are nested because each protocol version
// wrapped the format of an earlier one. The current format is Screened[EnqueueTraced], or
// Screened[EnqueueWithCopies] with small mirror copies. The two oldest, spool.Enqueue and EnqueueFiltered, consist of
// step 4 of storeMessage alone.

// EnqueueRelayed is like EnqueueFiltered, but also counts the message toward sending limits and usage.
type EnqueueRelayed struct {
	Message    spool.EnqueueFiltered `cbor:"1,keyasint"`
	History    history.Arrival       `cbor:"2,keyasint"`
	Submission *relay.Submission     `cbor:"3,keyasint,omitempty"` // nil unless a customer sends outbound mail
}

// EnqueuePickup is like EnqueueRelayed, for a message that a local program has written to the maildrop.
type EnqueuePickup struct {
	Relayed EnqueueRelayed `cbor:"1,keyasint"`
	Pickup  relay.Pickup   `cbor:"2,keyasint"`
}

// EnqueueMirrored is like EnqueueRelayed, with encrypted mirror copies. The copies are stored only if the message
// is.
type EnqueueMirrored struct {
	Relayed EnqueueRelayed       `cbor:"1,keyasint"`
	Pickup  *relay.Pickup        `cbor:"2,keyasint,omitempty"` // as in EnqueuePickup; nil for other mail
	Copies  []catalog.StagedCopy `cbor:"3,keyasint"`
}

// EnqueueWithRules is like EnqueueMirrored, with the operator rules that match the message.
type EnqueueWithRules struct {
	Message EnqueueMirrored  `cbor:"1,keyasint"`
	Matches []rulebook.Match `cbor:"2,keyasint"`
}

func (c *EnqueueRelayed) message() intake.Message {
	return intake.Message{Mail: c.Message, History: c.History, Submission: c.Submission}
}

func (c *EnqueueMirrored) message() intake.Message {
	msg := c.Relayed.message()
	msg.Pickup, msg.MirrorCopies = c.Pickup, c.Copies
	return msg
}

func (tx *txn) enqueueRelayed(c EnqueueRelayed, body []byte) (spool.EnqueueResult, error) {
	return tx.storeMessage(c.message(), false, body)
}

func (tx *txn) enqueuePickup(c EnqueuePickup, body []byte) (spool.EnqueueResult, error) {
	msg := c.Relayed.message()
	msg.Pickup = &c.Pickup
	return tx.storeMessage(msg, false, body)
}

func (tx *txn) enqueueMirrored(c EnqueueMirrored, body []byte) (spool.EnqueueResult, error) {
	return tx.storeMessage(c.message(), false, body)
}

func (tx *txn) enqueueWithRules(c EnqueueWithRules, body []byte) (spool.EnqueueResult, error) {
	msg := c.Message.message()
	msg.Rules.Matches = c.Matches
	return tx.storeMessage(msg, true, body)
}

func (tx *txn) screenedEnqueueMirrored(c EnqueueMirrored, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	msg := c.message()
	msg.Rules, msg.MirrorCopies = *rules, catalog.WithMissing(c.Copies, msg.Mail.Enqueue.Targets)
	return tx.storeMessage(msg, len(rules.Matches) > 0, body)
}
