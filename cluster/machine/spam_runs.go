package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file applies the verdicts of relay.SpamRun to outbound mail.

// unlessWanted returns the fingerprint of a sender's spam, or nil if its text was released as wanted.
func (tx *txn) unlessWanted(sender relay.Client, fingerprint []byte) ([]byte, error) {
	if len(fingerprint) == 0 {
		return nil, nil
	}
	run, err := relay.Reader{R: tx.Tx}.SpamRun(sender)
	if err != nil || classifier.ContainsText(run.Wanted, fingerprint) {
		return nil, err
	}
	return fingerprint, nil
}

// markSpam marks the copies of a new message that its sender has submitted for remote recipients, and holds them
// during a spam run.
func (tx *txn) markSpam(msg *spool.EnqueueFiltered, verdict relay.SpamVerdict) {
	for i := range msg.Copies {
		c := &msg.Copies[i]
		if c.Sender == nil || c.Sender.Forwarded {
			continue
		}
		c.Spam = string(verdict.Fingerprint)
		if verdict.IsHeld && rulebook.IsUnheldOrSuspended(c.Hold) {
			c.Hold = &spool.Hold{By: spool.BySpamCheck, Reason: spool.SpamHoldReason, At: tx.Now}
		}
	}
	if verdict.StartsRun {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectSenderAlarm})
	}
}

// markWanted calls relay.MarkWanted for the items that are held as spam, before they are released.
func (tx *txn) markWanted(items []spool.Item) error {
	isChanged := false
	for _, it := range items {
		msg, err := tx.queuedMessage(it)
		if err != nil {
			return err
		}
		if !msg.Hold.IsForSpam() || msg.Sender == nil {
			continue
		}
		a, err := tx.directory().StoredAccount(msg.Sender.Login)
		if mail.IgnoreUndecodable(err) != nil {
			return err
		}
		if a == nil || a.LocalAfter(msg.Arrived) { // the sender's account is gone
			continue
		}
		to := make([]mail.Address, len(msg.To))
		for i, r := range msg.To {
			to[i] = r.Address
		}
		sender := relay.Client{Login: msg.Sender.Login, Server: msg.Sender.Server}
		text, err := tx.unlessWanted(sender, msg.Spam)
		if err != nil {
			return err
		}
		if err := relay.MarkWanted(tx.Tx, tx.Now, sender, msg.Arrived, text, to); err != nil {
			return err
		}
		isChanged = true
	}
	if isChanged {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectSenderAlarm})
	}
	return nil
}

// AdvanceSpamRun is the command that records a step of a spam run, and queues its notice, if it has one.
type AdvanceSpamRun struct {
	Step   relay.SpamRunStep `cbor:"1,keyasint"`
	Notice spool.Enqueue     `cbor:"2,keyasint"`
}

func (c AdvanceSpamRun) notice() (notice, error) { return newNotice(c.Notice, "a spam notification") }

func (c AdvanceSpamRun) record(tx *txn) (send bool, err error) {
	a, err := tx.directory().StoredAccount(c.Step.Client.Login)
	if err == nil && a == nil && c.Step.Client.Login != "" {
		err = mail.Fail(mail.NotFound, "the sending account no longer exists")
	}
	if mail.IgnoreUndecodable(err) != nil {
		return false, err
	}
	return true, c.Step.Apply(tx.Tx, tx.Now)
}
