package spool

import (
	"errors"

	"bsmtpd/mail"
)

// UsageBreakdown is what fills an account's quota, in bytes.
type UsageBreakdown struct {
	Queue   int64 // waits for the customer's server
	Mailbox int64
}

// UsageBreakdown reads it.
func (r Reader) UsageBreakdown(login mail.Login) (UsageBreakdown, error) {
	q, _, qerr := r.Queue(AccountQueue(login))
	mailbox, _, merr := r.Queue(MailboxQueue(login))
	if err := errors.Join(qerr, merr); err != nil {
		return UsageBreakdown{}, err
	}
	return UsageBreakdown{Queue: q.Bytes, Mailbox: mailbox.Bytes}, nil
}

// Annotate adds to words about a full account which of the two fills it. Strangers read that, so there are no
// figures.
func (u UsageBreakdown) Annotate(text string) string {
	switch {
	case u == UsageBreakdown{}:
		return text
	case u.Queue >= u.Mailbox:
		return text + " (mostly mail queued for the recipient's server)"
	}
	return text + " (mostly mail stored in the mailbox)"
}
