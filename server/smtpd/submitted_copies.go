package smtpd

import (
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A message that a customer submits to one of their own forwards, such as a group address, is their outbound mail. It
// passes the outbound checks, in which the forward counts as one recipient, and leaves with their envelope sender and DKIM
// signature. It can therefore share an outbound queue with direct recipients. That matters because a mail client, unlike
// a server, does not repeat a recipient in a separate transaction.

// senderAccount returns the account of a submitter if the envelope sender is one of its addresses, and otherwise "".
// Mail from other senders, which a customer's server may pass on, needs SRS like any forwarded mail.
func senderAccount(dir Directory, submitter mail.Login, from mail.Address) (mail.Login, error) {
	if from.IsNull() {
		return "", nil
	}
	d, err := dir.Lookup(from)
	if err != nil || d.Account == nil {
		return "", nil // the outbound checks handle an unreadable record
	}
	account, err := dir.Customer(submitter)
	if account != d.Account.Login {
		return "", err
	}
	return account, err
}

// ownRecipientsIn returns the submitting customer's forwards that lead to the outbound queue q, and reports whether q
// also has a direct recipient.
func (t *transaction) ownRecipientsIn(q spool.QueueName) (forwards []*forwardPlan, hasDirect bool) {
	for i, to := range t.to {
		switch fwd := t.forwards[to.Address]; {
		case fwd == nil:
			hasDirect = hasDirect || t.queues[i] == q
		case fwd.isSubmitters && fwd.approved && slices.Contains(fwd.remoteQueues(), q):
			forwards = append(forwards, fwd)
		}
	}
	return forwards, hasDirect
}

// setSubmittedCopies gives the submitter's copy to each outbound target that no other customer's forward leads to.
func (t *transaction) setSubmittedCopies(routed *routedMessage, submitted spool.Copy, suppressDSN bool) {
	for i, target := range routed.targets {
		if !target.Queue.IsOutbound() {
			continue
		}
		c := submitted
		switch forwards, hasDirect := t.ownRecipientsIn(target.Queue); {
		case !hasDirect && len(forwards) == 1: // in a shared copy, Delivered-To would reveal a Bcc recipient
			c.PrependHeaders = forwards[0].Expansion.DeliveredToHeaders() + c.PrependHeaders
		case !hasDirect && len(forwards) == 0 && routed.copies[i].Sender != nil:
			continue
		}
		routed.copies[i] = c
		for j := range target.To {
			if suppressDSN {
				target.To[j].Notify = mail.NotifyNever
			}
		}
	}
}
