package smtpd

import (
	"slices"

	"bsmtpd/account/recipient"
	"bsmtpd/spool"
)

// confirmations returns the success DSNs that a customer, sending from their own address, has requested for recipients
// that lead to mailboxes. It must precede routeRecipients.
func (t *transaction) confirmations() (requests []spool.Confirmation) {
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
		}
	}
	return requests
}
