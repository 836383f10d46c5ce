// Package mailgen provides what DSNs and notices have in common. Text builds wrapped paragraphs from a message
// catalog, Part is an encoded MIME part, and Destination is the queue and language of a local recipient.
package mailgen

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Locale is the language of generated mail.
type Locale string

// The supported languages.
const (
	English Locale = "en"
	Dutch   Locale = "nl"
)

// Valid reports whether l is a supported language.
func (l Locale) Valid() bool { return l == English || l == Dutch }

// Destination describes where generated mail for an address is queued.
type Destination struct {
	Queue          spool.QueueName // the account queue or mailbox of a local address
	Locale         Locale          // the account's language; empty if unknown
	OriginalSender mail.Address    // for an SRS address, the address that it encodes
	AccountCreated mail.Time       // for an address at the provider's domain, when its account was created; otherwise 0
	AccountMovedIn mail.Time       // for such an address, when its account moved here from another cluster; otherwise 0
}
