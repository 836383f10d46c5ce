package policy

import (
	"crypto"
	"io"
	"net/netip"

	"bsmtpd/mail"
)

// Client describes the SMTP client and sender of a message, as known at MAIL.
type Client struct {
	Addr   netip.AddrPort // invalid if unknown
	Helo   string         // HELO or EHLO name
	TLS    string         // version, such as "TLS 1.3"; empty without TLS
	Cipher string
	From   mail.Address

	Submitter mail.Login // the customer who submits it at the relay; empty for an external sender
	Upstream  bool       // the client is an upstream MX host, which has already accepted the message
}

// Comments that follow the protocol in this server's Received header. They record the client's role, which decides
// whether a DSN may be withheld, because its address may have another role by the time the mail fails.
const (
	SubmittedComment = "(submitted)" // a customer's server that is identified by its address
	UpstreamComment  = "(upstream)"  // see Client.Upstream
)

// Sealer holds the identity and key for ARC sealing (RFC 8617).
type Sealer struct {
	Domain   mail.Domain
	Selector string
	Key      crypto.Signer // must be RSA
}

// AuthResult is the result of authenticating a message that is being forwarded.
type AuthResult struct {
	Seal string // ARC headers to prepend, each ending in CRLF; may be empty

	// SenderVerified is set if the envelope sender is authenticated, so that a DSN would not be backscatter.
	SenderVerified bool

	Authors   []mail.Domain // the domains in From for which it is authenticated
	TempError bool          // a DNS failure left another domain in From undecided
}

// Rejection is the error with which a check rejects or defers a message or recipient.
type Rejection struct {
	mail.Reply
	Reason string // metric label
	Detail string // for the log and the history; not disclosed to the client

	Cause   Cause
	Callout string // as in Decision; Detail ends with it
}

var _ error = (*Rejection)(nil)

// Error returns the SMTP reply on one line.
func (r *Rejection) Error() string { return r.String() }

// Message gives access to a complete message. While the message is being checked, Open may be called repeatedly and
// concurrently.
type Message struct {
	Open       func() io.Reader
	Size       int64
	OwnHeaders int // number of header fields that this server prepended, including Received
}

// Outcome is the filter's result for one recipient.
type Outcome struct {
	Decision
	PrependHeaders string // headers to prepend to the recipient's copy, each ending in CRLF
	SkipBytes      int64  // leading bytes of the message that PrependHeaders replaces

	// For a quarantined message: when it expires, and the size limit of the recipient's quarantine in bytes.
	QuarantineUntil mail.Time
	QuarantineLimit int64

	// Fingerprint identifies the message's near-duplicates, in at most history.MaxFingerprintBytes opaque bytes. It is the
	// same for all recipients. It is empty for an unfiltered recipient, and for mail that must not be reported.
	Fingerprint string
}

// IsReportable reports whether the history keeps the fingerprint, so that the recipient can report the message. Mail that
// is quarantined for a virus, a file or as unscanned teaches nothing, even after its release.
func (o *Outcome) IsReportable() bool {
	isUnsafe := o.Category == CategoryVirus || o.Category == CategoryFile || o.Category == CategoryUnscanned
	isWithheld := isUnsafe && o.Verdict >= Quarantine
	return o.Fingerprint != "" && !isWithheld
}

// OutboundResult is the filter's result for an outbound message. Outbound mail has no quarantine, so Verdict is
// Accept, Tag (suspicious but sent), Reject or Defer.
type OutboundResult struct {
	Verdict   Verdict
	Virus     string // name of the virus, if one was found
	Unscanned bool   // rejected because a required scanner cannot inspect the message
	Score     float64
	Reason    string
	Spam      []byte // the message's classifier.CompactFingerprint, if it scores as spam, but is accepted and is no bounce
}
