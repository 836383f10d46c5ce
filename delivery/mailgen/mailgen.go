// Package mailgen provides what DSNs and notices have in common. Text builds wrapped paragraphs from a message
// catalog, Part is an encoded MIME part, and Destination is the queue and language of a local recipient.
package mailgen

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Locale is the language of a notification's text.
type Locale string

// The languages.
const (
	English Locale = "en"
	Dutch   Locale = "nl"
)

// Valid reports a language that there is a text for.
func (l Locale) Valid() bool { return l == English || l == Dutch }

// Destination is where a notification goes.
type Destination struct {
	Queue          spool.QueueName // of the address's account or mailbox
	Locale         Locale          // of the account; empty: not known
	OriginalSender mail.Address    // whom the address stands for, if it is one under which mail was forwarded
	AccountCreated mail.Time       // for an address at the provider's domain, when its account was created; otherwise 0
}
