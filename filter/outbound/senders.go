package outbound

import (
	"context"
	"fmt"
	"io"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The user of a mailbox must not send as a colleague. Withholding the DKIM signature would not be enough: mail to
// colleagues is never signed, and need not be filtered.

// checkEnvelopeSender rejects a mailbox user whose envelope sender is a colleague's address.
func (tx *transaction) checkEnvelopeSender(context.Context) error {
	user, err := tx.checker.mailboxOf(tx.env.Client)
	if user == nil {
		return err
	}
	return tx.checker.rejectColleagues(user, "envelope sender", tx.env.From)
}

// CheckAuthors rejects a mailbox user's message if its From or Sender header has a colleague's address. Unlike
// CheckMessage, it also applies to a message without remote recipients. open returns a new reader for the message.
func (c *Checker) CheckAuthors(env relay.Envelope, open func() io.Reader) error {
	user, err := c.mailboxOf(env.Client)
	if user == nil {
		return err
	}
	from, sender := ownership.ReadAuthors(open()), ownership.ReadSenders(open())
	if from.Incomplete || sender.Incomplete {
		return reject("relay", policy.CauseNotAllowed, 550, mail.Status{5, 7, 1},
			fmt.Sprintf("the From or Sender header is too long to be checked; use only your address %s", user.PrimaryAddress()), "")
	}
	return c.rejectColleagues(user, "From or Sender address", slices.Concat(from.Addresses, sender.Addresses)...)
}

// mailboxOf returns the user mailbox as which a client has logged in, or nil if the client is an account or server.
func (c *Checker) mailboxOf(client relay.Client) (*directory.Account, error) {
	a, err := c.deps.Directory.Account(client.Login)
	if a == nil || !a.IsMailbox() {
		return nil, err
	}
	return a, nil
}

// rejectColleagues returns a rejection for the first address that belongs to a colleague of user. place says where
// the addresses occur.
func (c *Checker) rejectColleagues(user *directory.Account, place string, addresses ...mail.Address) error {
	for _, a := range addresses {
		switch owner, _, err := c.owners().Owner(user.Login, a); {
		case err != nil:
			return err
		case owner != ownership.Colleague:
			continue
		}
		if _, err := mail.ParseAddress(string(a)); err != nil { // a header may contain anything
			a = "@" + mail.Address(a.Domain())
		}
		return reject("relay", policy.CauseNotAllowed, 550, mail.Status{5, 7, 1},
			fmt.Sprintf("%s: not allowed as your %s; send as %s, or ask the administrator of account %s to let you use this address",
				mail.MarkContent("<"+a+">"), place, user.PrimaryAddress(), user.Owner), "")
	}
	return nil
}
