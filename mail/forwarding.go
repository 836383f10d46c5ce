package mail

import (
	"slices"
	"strings"
)

// Forwarding describes a final recipient that a forward or a group has produced. It determines what a DSN may reveal,
// and who gets the message if delivery fails and the sender is not notified. Recipients can share a Forwarding, so
// change only a copy of it.
type Forwarding struct {
	ForwardSource

	Rcpts []ForwardedRcpt `cbor:"4,keyasint"`           // the addresses that the sender used for this recipient
	From  Address         `cbor:"5,keyasint,omitempty"` // the envelope sender before SRS; set when the message is queued

	// Unverified means that the sender may be forged, and gets no DSN for this recipient.
	Unverified bool `cbor:"6,keyasint,omitempty"`

	// KeptFor is set for the copy that a forwarding mailbox keeps. It lists other final recipients of that forward. If one
	// of them accepts the message, a full mailbox omits its copy. It is not stored with the message.
	KeptFor []Address `cbor:"7,keyasint,omitempty"`

	// OtherSources lists further mailboxes whose forwards lead to the same recipient, and share this copy.
	OtherSources []ForwardSource `cbor:"8,keyasint,omitempty"`
}

// Sources returns every forward that gets the message back if this copy fails.
func (f *Forwarding) Sources() []ForwardSource {
	return append([]ForwardSource{f.ForwardSource}, f.OtherSources...)
}

// AddSource records that another forward shares this copy. Only a mailbox's forward needs its own return.
func (f *Forwarding) AddSource(source ForwardSource) {
	if source.IsMailbox() && source != f.ForwardSource && !slices.Contains(f.OtherSources, source) {
		f.OtherSources = append(slices.Clip(f.OtherSources), source)
	}
}

// ForwardSource identifies the forward that is responsible for a copy.
type ForwardSource struct {
	Login   Login   `cbor:"1,keyasint"`           // the user mailbox whose forward produced the copy, or else the account
	Created Time    `cbor:"2,keyasint,omitempty"` // when Login was first created; a restore or a move keeps it
	Forward Address `cbor:"3,keyasint,omitempty"` // the forwarded address or "@domain"; empty for the forwards of a mailbox
}

// IsMailbox reports whether the source is a forward of a mailbox, and not of another address or a domain.
func (s ForwardSource) IsMailbox() bool { return s.Forward == "" }

// IsDomain reports whether the source forwards a whole domain.
func (s ForwardSource) IsDomain() bool { return strings.HasPrefix(string(s.Forward), "@") }

// FailedCopy is a forwarded copy that a customer's server has not taken.
type FailedCopy struct {
	Account Login // whose queue had the copy
	To      Address
	At      Time
}

// ForwardedRcpt is a RCPT address that is forwarded.
type ForwardedRcpt struct {
	Address Address `cbor:"1,keyasint"`
	Copies  int     `cbor:"2,keyasint"` // the number of its final recipients
}

// MergeForwarding records that r also takes the place of other, which has the same final address. A DSN then names the
// RCPT addresses of both.
func (r *Recipient) MergeForwarding(other Recipient) {
	if r.Forwarding == nil {
		return
	}
	rcpts := []ForwardedRcpt{{Address: other.Address, Copies: 1}}
	merged := *r.Forwarding
	if other.Forwarding != nil {
		rcpts = other.Forwarding.Rcpts
		for _, source := range other.Forwarding.Sources() {
			merged.AddSource(source)
		}
	}
	for _, rcpt := range rcpts {
		if !slices.Contains(merged.Rcpts, rcpt) {
			merged.Rcpts = append(slices.Clip(merged.Rcpts), rcpt)
		}
	}
	r.Forwarding = &merged
}

// WithoutForwarding returns a copy of the recipients that has no Forwarding.
func WithoutForwarding(to []Recipient) []Recipient {
	to = slices.Clone(to)
	for i := range to {
		to[i].Forwarding = nil
	}
	return to
}
