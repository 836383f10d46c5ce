package machine

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// markUserCopies sets spool.Target.OriginalTo, so that each user mailbox gets one copy, which names the RCPT address.
func (tx *txn) markUserCopies(c *intake.Message) error {
	if !tx.Since(spool.OriginalToVersion) {
		return nil
	}
	for i := range c.Mail.Enqueue.Targets {
		t := &c.Mail.Enqueue.Targets[i]
		if len(t.To) == 0 || t.Queue.IsPushed() {
			continue
		}
		rcpt := rcptAddress(t.To[0], c.History.Forwards)
		if len(t.To) == 1 && rcpt == t.To[0].Address && !isAlsoInMailbox(t.Queue, c.Mail.Enqueue.Targets) {
			continue
		}
		holder, err := tx.directory().StoredAccount(t.Queue.Login())
		if err := mail.IgnoreUndecodable(err); err != nil {
			return err
		}
		if holder != nil && holder.IsMailbox() {
			t.OriginalTo = rcpt
		}
	}
	return nil
}

// isAlsoInMailbox reports whether q is a quarantine whose mailbox is among the targets.
func isAlsoInMailbox(q spool.QueueName, targets []spool.Target) bool {
	if !q.IsQuarantine() {
		return false
	}
	mailbox := spool.MailboxQueue(q.Login())
	return slices.ContainsFunc(targets, func(t spool.Target) bool { return t.Queue == mailbox })
}

// rcptAddress returns an address of the transaction that leads to the final recipient r. ORCPT cannot serve as that,
// because the client chooses it freely.
func rcptAddress(r mail.Recipient, forwards []history.Forward) mail.Address {
	if r.Original == "" { // every forward sets it
		return r.Address
	}
	for _, fwd := range forwards {
		if fwd.From == r.Address || slices.Contains(fwd.To, r.Address) {
			return fwd.From
		}
	}
	return r.Address
}
