package smtpd

import (
	"cmp"
	"slices"

	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// takeConfirmations returns the success DSNs that a customer, sending from their own address, has requested for
// recipients that lead to mailboxes. It clears NOTIFY=SUCCESS for those recipients, because a DSN from another target of
// a forward would reveal that target. It must precede routeRecipients.
func (t *transaction) takeConfirmations() (requests []spool.Confirmation) {
	if t.senderAccount == "" {
		return nil
	}
	for i, to := range t.to {
		if !to.Notify.OnSuccess() {
			continue
		}
		deliveries := []recipient.Delivery{{Queue: t.queues[i]}}
		if fwd := t.forwards[to.Address]; fwd != nil {
			deliveries = fwd.Deliveries(to)
		}
		c := spool.Confirmation{To: to}
		for _, d := range deliveries {
			if d.Queue.IsMailbox() && !slices.Contains(c.Mailboxes, d.Queue) {
				c.Mailboxes = append(c.Mailboxes, d.Queue)
			}
		}
		if len(c.Mailboxes) > 0 {
			requests = append(requests, c)
			t.to[i].Notify = cmp.Or(to.Notify&^mail.NotifySuccess, mail.NotifyNever)
		}
	}
	return requests
}
