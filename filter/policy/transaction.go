package policy

import (
	"crypto"
	"io"
	"net/netip"

	"bsmtpd/mail"
)

// Client is who brings a message, as far as it is known when its sender is named.
type Client struct {
	Addr   netip.AddrPort // invalid: the network does not say
	Helo   string         // what the client calls itself
	TLS    string         // version, such as TLS 1.3; empty: none
	Cipher string
	From   mail.Address

	Submitter mail.Login // the customer who submits it at the relay; empty for an external sender
}

// Sealer is who seals what he passes on (RFC 8617).
type Sealer struct {
	Domain   mail.Domain
	Selector string
	Key      crypto.Signer // of RSA
}

// AuthResult is what was found out about who has sent a message.
type AuthResult struct {
	Seal string // the fields by which the next server can believe it, each with its CRLF; empty: there are none

	// Proven: it is from the sender that the envelope names, so that whoever notifies him
	// troubles nobody else.
	SenderVerified bool

	Authors   []mail.Domain // the domains in From for which it is authenticated
	TempError bool          // a DNS failure left another domain in From undecided
}

// Rejection keeps a message, or one of its recipients, out.
type Rejection struct {
	mail.Reply
	Reason string // a word for metrics
	Detail string // for the log and the history: what is no stranger's business
}

var _ error = (*Rejection)(nil)

func (r *Rejection) Error() string { return r.String() }

// Message is a whole message. It can be read again, by several at once, while somebody looks.
type Message struct {
	Open       func() io.Reader
	Size       int64
	OwnHeaders int // fields that this server has put in front, its Received field among them
}

// Outcome is what becomes of a message for one recipient.
type Outcome struct {
	Decision
	PrependHeaders string // header fields, each with its CRLF, that go in front of his copy
	SkipBytes      int64  // bytes of the message that Fields has otherwise

	// Of a message that goes to his quarantine: until when it stays, and how many bytes there
	// may be in it.
	QuarantineUntil mail.Time
	QuarantineLimit int64
}

// OutboundResult is what the filter says of a message that a customer sends to the world. There is no
// quarantine for it: Verdict is Accept, Tag for what is in doubt, Reject or Defer.
type OutboundResult struct {
	Verdict   Verdict
	Virus     string // its name
	Unscanned bool   // of Reject: a scanner cannot inspect the message, and may not be skipped
	Score     float64
	Reason    string
}
