package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file applies the rules and sending limits to a new message, and counts it in the usage.

// evaluateRules adds the holds of the matching rules to msg, and checks their rate limits.
func (tx *txn) evaluateRules(matches []rulebook.Match, msg *spool.EnqueueFiltered) (rulebook.Decision, error) {
	decision, err := rulebook.Evaluate(&tx.Txn, matches, msg)
	for err == nil && decision.ExceededLimit != nil && tx.replay.waiveLimit() { // the other rules still apply
		matches = slices.DeleteFunc(matches, func(match rulebook.Match) bool { return match.ID == decision.ExceededLimit.ID })
		decision, err = rulebook.Evaluate(&tx.Txn, matches, msg)
	}
	return decision, err
}

// chargeSender charges a message to its sender's limits in charges, and holds its outbound copies if the sender is unsafe
// or is sending spam. If a limit is exceeded, it returns the reply that defers the message.
func (tx *txn) chargeSender(charges kv.Tx, sub *relay.Submission, msg *spool.EnqueueFiltered) (deferral *relay.Rejection, err error) {
	if m := sub.NewMail; m != nil {
		if m.Spam, err = tx.unlessWanted(sub.Client, m.Spam); err != nil {
			return nil, err
		}
	}
	charge := sub.Charge
	if !tx.Since(relay.ReputationVersion) {
		charge = sub.ChargeLegacy
	}
	charged, err := charge(charges, tx.Now, msg.Enqueue.Size)
	if err != nil {
		return nil, err
	}
	if charged.Rejection != nil && !tx.replay.waiveLimit() {
		return charged.Rejection, nil
	}
	if charged.Spam.Fingerprint != nil {
		tx.markSpam(msg, charged.Spam)
	}
	if charged.HoldReason != "" {
		msg.Copies = tx.holdOutboundCopies(msg, charged.HoldReason)
	}
	if charged.BurstAlarm {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectSenderAlarm})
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
// counted. Mail for user mailboxes counts for their owner, once per domain.
func (tx *txn) countInbound(msg *spool.EnqueueFiltered, out *spool.EnqueueResult) error {
	var counted []directory.AccountDomain
	for i, t := range msg.Enqueue.Targets {
		login := t.Queue.Login()
		if login == "" || t.Queue.IsQuarantine() || out.Targets[i].Refusal != spool.Accepted {
			continue
		}
		if !tx.Since(directory.UserMailboxVersion) {
			counted = nil
		} else if owner, err := (directory.Reader{R: tx.Tx}).Customer(login); mail.IgnoreUndecodable(err) != nil {
			return err
		} else {
			login = owner
		}
		for _, r := range t.To {
			domain, err := tx.usageDomain(login, r.Address.Domain())
			if err != nil {
				return err
			}
			key := directory.AccountDomain{Login: login, Name: domain}
			if slices.Contains(counted, key) {
				continue
			}
			counted = append(counted, key)
			if err := relay.CountInbound(tx.Tx, tx.Now, login, domain, msg.Enqueue.Size); err != nil {
				return err
			}
		}
	}
	return nil
}

// usageDomain returns the domain under which mail for a recipient's domain is counted. All subdomains share their
// parent's record, because senders can invent any number of them.
func (tx *txn) usageDomain(login mail.Login, name mail.Domain) (mail.Domain, error) {
	if !tx.Since(17) {
		return name, nil
	}
	d, err := directory.Reader{R: tx.Tx}.DomainFor(name)
	if d != nil && d.Login == login {
		return d.Name, nil
	}
	return name, mail.IgnoreUndecodable(err)
}
