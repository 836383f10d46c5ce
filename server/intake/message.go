// Package intake defines [Message], the command that stores a new message. Every source of mail creates it,
// node/screening adds the matching rules and the mirror copies, and cluster proposes it. The steps that apply it are in
// cluster/machine/intake.go.
package intake

import (
	"slices"

	"bsmtpd/account/inbox"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Message is a new message, without its body, and everything that is recorded in the same transaction. Only Mail is
// required.
type Message struct {
	Source  Source                `cbor:"1,keyasint,omitempty"`
	Mail    spool.EnqueueFiltered `cbor:"2,keyasint"`          // the envelope, the target queues and the headers added to each copy
	History history.Arrival       `cbor:"3,keyasint,omitzero"` // the client and the filter results, for the message history

	// Submission charges outbound mail to a customer's sending limits. It is nil for other mail.
	Submission *relay.Submission `cbor:"4,keyasint,omitempty"`

	// Pickup names the maildrop file of locally submitted mail. Storing the same file again fails with mail.Exists.
	Pickup *relay.Pickup `cbor:"5,keyasint,omitempty"`

	// Forwarded identifies mail that the account's former cluster passes on. Such mail ignores the quota, and is either
	// stored or fails. Storing it again fails with mail.Exists.
	Forwarded *move.Receipt `cbor:"6,keyasint,omitempty"`

	// Resent names the mirror copy if Source is Mirror. For its errors, see catalog.MarkResent.Apply. If Mail has no
	// targets, the command only records that the copy does not need to be resent.
	Resent *catalog.MarkResent `cbor:"7,keyasint,omitempty"`

	// Hold is the initial hold of the message if Source is Recovered, or nil.
	Hold *spool.Hold `cbor:"8,keyasint,omitempty"`

	// Rules lists the operator rules that match. The command fails with rulebook.ErrStale if a rule has been added since.
	Rules rulebook.Screening `cbor:"9,keyasint,omitzero"`

	// MirrorCopies are the encrypted copies. Each is stored only if its target accepts the message.
	MirrorCopies []catalog.StagedCopy `cbor:"10,keyasint,omitempty"`

	// AttachedSizes has, for each of MirrorCopies, its number of bytes in the command's data; see AttachCopies.
	AttachedSizes []int `cbor:"11,keyasint,omitempty"`

	// Confirmations are the success DSNs that the sender has requested from mailboxes. They need Mail.Authenticated.
	Confirmations []spool.Confirmation `cbor:"12,keyasint,omitempty"`

	// Inbox is set for mail from an emergency inbox. Such mail is stored only if it is within the inbox's limit, and if the
	// author's copy, which must be among the targets, fits the quota.
	Inbox *inbox.Submission `cbor:"13,keyasint,omitempty"`
}

// Source says where a message comes from, which selects the steps that store it. The values are stored and must not
// change.
type Source uint8

// The sources of new messages.
const (
	Client    Source = 0 // an SMTP client, a local program, or the account's former cluster
	Notice    Source = 1 // a DSN or another notice from this server
	Report    Source = 2 // a TLS or DMARC report from this server
	Rerouted  Source = 3 // queued mail that moves to a local queue, a mailbox or a forward
	Mirror    Source = 4 // a mirror copy that is sent again
	Recovered Source = 5 // mail recovered from a diverged node; the message has exactly one target and one copy
)

// AttachCopies returns the pieces of the command's data: the body, followed by the mirror copies that have Data.
// Attaching small copies saves the commit that would stage them.
func (m *Message) AttachCopies(body ...[]byte) [][]byte {
	m.AttachedSizes, body = nil, slices.Clip(body)
	for _, staged := range m.MirrorCopies {
		m.AttachedSizes, body = append(m.AttachedSizes, len(staged.Data)), append(body, staged.Data)
	}
	return body
}
