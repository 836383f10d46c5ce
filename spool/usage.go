package spool

import (
	"errors"

	"bsmtpd/mail"
)

// UsageBreakdown divides an account's quota usage, in bytes, between its queue and its mailbox.
type UsageBreakdown struct {
	Queue   int64 // mail waiting for the customer's server
	Mailbox int64
}

// UsageBreakdown returns the sizes of an account's queue and mailbox.
func (r Reader) UsageBreakdown(login mail.Login) (UsageBreakdown, error) {
	q, _, qerr := r.Queue(AccountQueue(login))
	mailbox, _, merr := r.Queue(MailboxQueue(login))
	if err := errors.Join(qerr, merr); err != nil {
		return UsageBreakdown{}, err
	}
	return UsageBreakdown{Queue: q.Bytes, Mailbox: mailbox.Bytes}, nil
}

// Annotate extends an over-quota reply text to say whether the queue or the mailbox uses most of the space. It
// includes no figures, because external senders see the text.
func (u UsageBreakdown) Annotate(text string) string {
	switch {
	case u == UsageBreakdown{}:
		return text
	case u.Queue >= u.Mailbox:
		return text + " (mostly mail queued for the recipient's server)"
	}
	return text + " (mostly mail stored in the mailbox)"
}
