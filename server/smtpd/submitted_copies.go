package smtpd

import (
	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A message that a customer submits to one of their own forwards, such as a group address, is their outbound mail. It
// passes the outbound checks, in which the forward counts as one recipient, and leaves with their envelope sender and DKIM
// signature. That includes the copies for colleagues' forwards, which would otherwise evade sending limits and holds.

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

// setSubmitted sets the submitter's outbound copy, which also replaces those of their own forwards.
func (t *transaction) setSubmitted(submitted spool.Copy, suppressDSN bool) {
	t.submitted = &recipient.RemoteCopy{Copy: submitted, Recipient: notifyUnless(suppressDSN)}
	for _, fwd := range t.forwards {
		hasSubmittersSender := fwd.isSubmitters || fwd.Returned
		if !fwd.approved || !hasSubmittersSender {
			continue
		}
		if fwd.Expansion == nil { // an SRS bounce
			fwd.remote[fwd.Address] = *t.submitted
			continue
		}
		for _, target := range fwd.Expansion.Targets {
			if _, isRemote := fwd.remote[target.To]; !isRemote {
				continue
			}
			c := *t.submitted
			c.Copy.PrependHeaders = target.DeliveredToHeaders() + submitted.PrependHeaders
			fwd.remote[target.To] = c
		}
	}
}

// addSubmitted adds the submitter's direct remote recipients. They precede all forwards, so that their copy gets the
// queue ID that the reply names.
func (t *transaction) addSubmitted(routed *routedMessage) {
	for i, to := range t.to {
		if t.submitted != nil && t.queues[i].IsOutbound() && t.forwards[to.Address] == nil {
			routed.add(t.queues[i], t.submitted.Recipient(to), t.submitted.Copy, history.Decision{})
		}
	}
}
