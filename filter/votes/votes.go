// Package votes stores customers' reports of spam and of wanted mail, and counts them for a message. A [Vote] holds a
// fingerprint and no text. [Cast] and [Forget] change the stored votes, and an [Index] finds those on the near
// duplicates of a message.
//
// The package is deterministic; see CONTRIBUTING.md.
package votes

import (
	"encoding/binary"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on the stored votes. A new vote beyond a limit replaces the customer's oldest, so it never displaces another
// customer's.
const (
	MaxPerCustomer = 300     // including the customer's user mailboxes
	MaxTotal       = 100_000 // beyond it, only customers with fewer than minPerCustomer votes get more
	minPerCustomer = 10

	Lifetime = 180 * 24 * time.Hour
)

// changeLogSize is the number of changes by which an Index may be behind before it reads all votes again.
const changeLogSize = 1024

// Vote is one login's latest report on a message.
type Vote struct {
	Login       mail.Login `cbor:"1,keyasint"` // the account or user mailbox that received the message
	Fingerprint []byte     `cbor:"2,keyasint"` // an encoded classifier.CompactFingerprint
	Message     mail.ID    `cbor:"3,keyasint,omitempty"`
	Spam        bool       `cbor:"4,keyasint,omitempty"` // false for wanted mail
	At          mail.Time  `cbor:"5,keyasint,omitempty"`

	// Personal makes a spam vote apply to Login's own mail at once. A move to Junk does not set it, because that
	// trains the mailbox.
	Personal bool `cbor:"6,keyasint,omitempty"`
}

// IsExpired reports whether the vote no longer counts.
func (v *Vote) IsExpired(now mail.Time) bool { return now >= v.At.Add(Lifetime) }

// customerVotes holds the votes of an account and its user mailboxes.
type customerVotes struct {
	Customer mail.Login `cbor:"-"`
	Votes    []Vote     `cbor:"1,keyasint"` // oldest first
}

// Totals summarizes the votes of all customers.
type Totals struct {
	Votes int        `cbor:"1,keyasint,omitempty"` // including expired ones that are still stored
	Seq   uint64     `cbor:"2,keyasint,omitempty"` // the number of the last change to a customer's votes
	Swept mail.Login `cbor:"3,keyasint,omitempty"` // the customer whose expired votes were deleted last
}

var (
	customerTable = kv.Table[customerVotes]{
		Prefix:  customerPrefix,
		FromKey: func(c *customerVotes, name []byte) { c.Customer = mail.Login(name) },
	}
	totalsTable = kv.Table[Totals]{Prefix: totalsKey}
)

func customerKey(customer mail.Login) []byte { return []byte(customerPrefix + customer) }

func changeKey(seq uint64) []byte {
	return binary.BigEndian.AppendUint16([]byte(changePrefix), uint16(seq%changeLogSize))
}

// Reader reads votes from the state store. It treats an undecodable record as absent.
type Reader struct{ R kv.Reader }

// Totals returns the summary of all votes.
func (r Reader) Totals() (Totals, error) { return totalsTable.GetOrZero(r.R, []byte(totalsKey)) }

// Votes returns the stored votes of a customer and their user mailboxes, oldest first.
func (r Reader) Votes(customer mail.Login) ([]Vote, error) {
	c, err := customerTable.GetOrZero(r.R, customerKey(customer))
	return c.Votes, err
}

// Find returns a login's vote on the message with a fingerprint, or nil if votes has none.
func Find(votes []Vote, login mail.Login, fingerprint []byte) *Vote {
	if i := slices.IndexFunc(votes, func(v Vote) bool { return v.isOn(login, fingerprint) }); i >= 0 {
		return &votes[i]
	}
	return nil
}

func (v *Vote) isOn(login mail.Login, fingerprint []byte) bool {
	return v.Login == login && string(v.Fingerprint) == string(fingerprint)
}
