package spool

import (
	"errors"

	"bsmtpd/mail"
)

// Filling is what fills an account's quota, in bytes.
type Filling struct {
	Queue   int64 // waits for the customer's server
	Mailbox int64
}

// Filling reads it.
func (r Reader) Filling(login mail.Login) (Filling, error) {
	q, _, qerr := r.Queue(AccountQueue(login))
	box, _, berr := r.Queue(MailboxQueue(login))
	if err := errors.Join(qerr, berr); err != nil {
		return Filling{}, err
	}
	return Filling{Queue: q.Bytes, Mailbox: box.Bytes}, nil
}

// Tell adds to words about a full account which of the two fills it. Strangers read that, so there are no
// figures.
func (h Filling) Tell(full string) string {
	switch {
	case h == Filling{}:
		return full
	case h.Queue >= h.Mailbox:
		return full + " (mostly mail queued for the recipient's server)"
	}
	return full + " (mostly mail stored in the mailbox)"
}
